"""If its login times out, `quorate doctor` asks without a login whether quorum is lost."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorate.client import BlockingClient, TlsOptions
from quorate.client.errors import EtcdError
from quorate.ops.probe.access import Access
from quorate.ops.probe.cluster import fetch_state
from tests.support.certificates import Authority
from tests.support.cluster import Cluster, cluster
from tests.support.tls_members import tls_cluster
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@contextmanager
def with_auth(folder: Path, count: int, tls: bool, flags: list[str]) -> Iterator[tuple[Cluster, Access]]:
    """Yield a cluster with authentication, and the settings of an unknown user for its first member."""
    authority, kinds = Authority(folder), ["quorate"] * count
    server, client = authority.issue("server", "etcd"), authority.issue("client", "client")
    options = TlsOptions(str(authority.cert), str(client.cert), str(client.key)) if tls else None
    with tls_cluster(kinds, authority, server, client, flags) if tls else cluster(kinds, flags) as made:
        endpoint = made.members[0].endpoint
        with BlockingClient(endpoint, tls=options, timeout_s=30) as admin:
            admin.user_add("root", no_password=True)
            admin.user_grant_role("root", "root")
            admin.auth_enable()
        yield made, Access([endpoint], options, "nobody", "secret", timeout_s=1, connect_timeout_s=1)
        for member in made.members:
            member.kill()


def complaint(access: Access) -> str:
    with pytest.raises(EtcdError) as raised:
        asyncio.run(fetch_state(access))
    return str(raised.value)


@pytest.mark.parametrize("tls", [False, True])
def test_slow_login_is_not_taken_for_lost_quorum(tmp_path: Path, tls: bool) -> None:
    with with_auth(tmp_path, 1, tls, ["--bcrypt-cost=24"]) as (_, access):
        text = complaint(access)
        assert "the member has quorum, but the login timed out" in text
        assert "quorate recover" not in text


@pytest.mark.tier("release")
@pytest.mark.parametrize("tls", [False, True])
def test_lost_quorum_is_reported_although_the_login_fails(tmp_path: Path, tls: bool) -> None:
    with with_auth(tmp_path, 2, tls, []) as (made, access):
        made.members[1].kill()
        until(lambda: "a login requires quorum. Start the other" in complaint(access), 60, lambda: complaint(access))
