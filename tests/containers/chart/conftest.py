import itertools

import pytest

from quorate.version import IMAGE_TAG
from tests.compat.kubernetes.plane import ControlPlane
from tests.containers.chart.node import HOST, Node
from tests.containers.chart.release import Release
from tests.containers.shell import sh
from tests.support.oracle import running

NAMESPACES = (f"test{number}" for number in itertools.count())


@pytest.fixture(scope="package")
def node(tmp_path_factory):
    sh(f"podman tag quorate quorate:{IMAGE_TAG} quorate:next")
    with (
        running("upstream") as store,
        ControlPlane(store.url, f"--advertise-address={HOST}", controllers=True) as plane,
        Node(plane, tmp_path_factory.mktemp("node")) as made,
    ):
        yield made


@pytest.fixture
def release(node, tmp_path):
    made = Release(node, next(NAMESPACES), tmp_path)
    yield made
    restarted = [pod.name for pod in made.pods() if pod.restarts and "quorate" in pod.container["image"]]
    made.close()
    assert restarted == []
