"""pytest fixtures that provide a running, empty etcd member.

    def test_something(etcd_client):            # a quorate.client.BlockingClient
        etcd_client.put("k", "v")

    def test_my_program(etcd):                  # a quorate.testing.EmbeddedMember
        run_it("--etcd", etcd.endpoint)

`etcd` and `etcd_client` share one member per session, cleared before each test; `etcd_cluster` is three members. pytest
loads this module by its entry point in every project of the environment, so it imports nothing from `quorate` until a
test uses a fixture. `-p no:quorate_pytest` disables it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from quorate.client import BlockingClient
    from quorate.testing import EmbeddedCluster, EmbeddedMember


@pytest.fixture(scope="session")
def etcd_session() -> Iterator[EmbeddedMember]:
    """The session's member, not cleared between tests."""
    from quorate.testing import EmbeddedMember

    with EmbeddedMember() as member:
        yield member


@pytest.fixture
def etcd(etcd_session: EmbeddedMember) -> EmbeddedMember:
    """The session's member, running and cleared of keys, leases, users, roles and alarms."""
    etcd_session.clear()
    return etcd_session


@pytest.fixture
def etcd_client(etcd: EmbeddedMember) -> Iterator[BlockingClient]:
    """A blocking client of the `etcd` fixture."""
    with etcd.client() as client:
        yield client


@pytest.fixture(scope="session")
def etcd_cluster_session() -> Iterator[EmbeddedCluster]:
    """The session's three-member cluster, not cleared between tests."""
    from quorate.testing import EmbeddedCluster

    with EmbeddedCluster() as cluster:
        yield cluster


@pytest.fixture
def etcd_cluster(etcd_cluster_session: EmbeddedCluster) -> EmbeddedCluster:
    """The session's three-member cluster, running and cleared."""
    etcd_cluster_session.clear()
    return etcd_cluster_session
