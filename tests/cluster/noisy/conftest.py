"""The tests share one cluster, which has the shipped settings and a small quota."""

import pytest

from tests.cluster import control_plane
from tests.cluster.nodes import MASTERS
from tests.cluster.noisy.controllers import NAMESPACES, QUOTA
from tests.cluster.shell import sh


@pytest.fixture(scope="session", autouse=True)
def cluster(kind):
    control_plane.provision(*MASTERS)
    quota = {"name": "quota-backend-bytes", "value": str(QUOTA)}
    control_plane.create(control_plane.shipped_settings(kind) | {"extraArgs": [quota]})
    sh("kubectl taint nodes --all node-role.kubernetes.io/control-plane-")
    for name in NAMESPACES:
        sh(f"kubectl create namespace {name}; kubectl -n {name} wait --for=create serviceaccount default")


@pytest.fixture
def load():
    with control_plane.api_load() as running:
        yield running
        assert running.missing() == set()
