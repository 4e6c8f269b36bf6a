"""Tests with the same quota share one cluster, which otherwise has the shipped settings."""

import pytest

from tests.cluster import control_plane
from tests.cluster.nodes import MASTERS
from tests.cluster.noisy.controllers import NAMESPACES
from tests.cluster.shell import sh


@pytest.fixture(scope="session")
def quota(request):
    return getattr(request, "param", 128 << 20)


@pytest.fixture(scope="session", autouse=True)
def cluster(kind, quota):
    control_plane.provision(*MASTERS)
    flag = {"name": "quota-backend-bytes", "value": str(quota)}
    control_plane.create(control_plane.shipped_settings(kind) | {"extraArgs": [flag]})
    sh("kubectl taint nodes --all node-role.kubernetes.io/control-plane-")
    for name in NAMESPACES:
        sh(f"kubectl create namespace {name}; kubectl -n {name} wait --for=create serviceaccount default")


@pytest.fixture
def load():
    with control_plane.api_load() as running:
        yield running
        assert running.missing() == set()
