"""The public API of quorate.testing: embedded members, embedded clusters and the pytest fixtures."""

import asyncio
import socket
import subprocess
import threading
from pathlib import Path

import pytest

from quorate.base.start_error import StartError
from quorate.client import BlockingClient, EtcdError
from quorate.runtime.bind import ListenError
from quorate.testing import EmbeddedCluster, EmbeddedMember
from tests.support.certificates import Authority
from tests.support.oracle import ROOT, upstream_binary
from tests.support.ports import free_port

pytest_plugins = ["pytester"]


def test_embedded_member_restarts_and_removes_temporary_directory() -> None:
    with EmbeddedMember() as etcd:
        folder = Path(etcd.data_dir).parent
        with etcd.client() as client:
            client.put("k", "v")
            assert [member.clientURLs for member in client.members()] == [[etcd.url]]
        etcd.restart()

        async def read() -> bytes:
            async with etcd.async_client() as client:
                found = await client.get("k")
                return b"" if found is None else found.value

        assert asyncio.run(read()) == b"v"
        assert "ready to serve client requests" in etcd.log()
    assert not folder.exists()
    assert not etcd.running


def test_explicit_data_directory_is_kept(tmp_path: Path) -> None:
    for number in range(2):
        with (
            EmbeddedMember(tmp_path / "data", name="mine", quota_backend_bytes=64 << 20) as etcd,
            etcd.client() as client,
        ):
            assert client.put("k", "v").header.revision == number + 2
            assert not etcd.settings().unsafe_no_fsync
            assert client.members()[0].name == "mine"
    assert (tmp_path / "data" / "member" / "snap" / "db").exists()


def test_start_fails_if_port_is_in_use(tmp_path: Path) -> None:
    with EmbeddedMember() as first:
        second = EmbeddedMember(tmp_path / "d", client_port=first.client_port, peer_port=first.peer_port)
        with pytest.raises(ListenError, match="address already in use"):
            second.start()
        assert not second.running


@pytest.mark.tier("ci")
def test_start_fails_if_data_directory_is_locked(tmp_path: Path) -> None:
    with EmbeddedMember(tmp_path / "new" / "data"):
        second = EmbeddedMember(tmp_path / "new" / "data")
        before = set(threading.enumerate())
        with pytest.raises(BlockingIOError, match=r"locked by another process: '.+/new/data/member/snap/db'"):
            second.start()
        assert not second.running
        assert "member" not in [thread.name for thread in set(threading.enumerate()) - before]


def test_failed_start_unlocks_data_directory(tmp_path: Path) -> None:
    with pytest.raises(StartError, match="invalid auth options"):
        EmbeddedMember(tmp_path / "d", auth_token="jwt,pub-key=/nope,sign-method=RS256").start()
    EmbeddedMember(tmp_path / "d").start().stop()


@pytest.mark.tier("release")
def test_start_timeout_stops_member_and_its_threads() -> None:
    cluster = EmbeddedCluster()
    threads = set(threading.enumerate())
    try:
        alone = cluster.members[0]
        with pytest.raises(TimeoutError, match="the member is not ready"):
            alone.start(timeout_s=0.5)
        assert not alone.running
        assert "closed etcd server" in alone.log()
        assert set(threading.enumerate()) <= threads
    finally:
        cluster.close()


def listening(port: int) -> socket.socket:
    found = socket.socket()
    found.bind(("127.0.0.1", port))
    found.listen()
    return found


def test_cluster_picks_new_ports_if_chosen_ones_are_taken() -> None:
    cluster = EmbeddedCluster()
    taken = [listening(port) for port in (cluster.members[0].client_port, cluster.members[2].peer_port)]
    with cluster, cluster.client(timeout_s=20) as client:
        client.put("k", "v")
        urls = [url for member in client.members() for url in member.peerURLs]
        assert sorted(urls) == sorted(member.peer_url for member in cluster.members)
    for each in taken:
        each.close()


@pytest.mark.tier("ci")
def test_cluster_restarts_from_explicit_data_directory(tmp_path: Path) -> None:
    for number in range(2):
        with EmbeddedCluster(data_dir=tmp_path / "c") as cluster, cluster.client(timeout_s=20) as client:
            assert client.put("k", "v").header.revision == number + 2
    assert [(tmp_path / "c" / name / "member").is_dir() for name in ("m1", "m2", "m3")] == [True] * 3
    with pytest.raises(ValueError, match="a cluster of 3 members"):
        EmbeddedCluster(5, data_dir=tmp_path / "c")


def test_cluster_members_get_consecutive_ports() -> None:
    with pytest.raises(ValueError, match="overlap"):
        EmbeddedCluster(client_port=2379, peer_port=2380)
    cluster = EmbeddedCluster(client_port=2379, peer_port=3379)
    assert cluster.endpoints == [f"127.0.0.1:{port}" for port in (2379, 2380, 2381)]
    assert [member.peer_port for member in cluster.members] == [3379, 3380, 3381]
    cluster.close()


def test_cluster_start_error_names_port_in_use() -> None:
    first = free_port(3)
    with EmbeddedMember(client_port=first + 1) as other:
        cluster = EmbeddedCluster(client_port=first)
        with pytest.raises(ListenError, match=f"{other.client_port}: bind: address already in use"):
            cluster.start()
        assert not any(member.running for member in cluster.members)
        cluster.close()


@pytest.mark.tier("ci")
def test_embedded_members_support_auto_tls_and_mutual_tls(tmp_path: Path) -> None:
    with EmbeddedCluster(auto_tls=True, peer_auto_tls=True) as cluster, cluster.client(timeout_s=20) as client:
        client.put("k", "v")
        urls = {url[:8] for member in client.members() for url in (*member.clientURLs, *member.peerURLs)}
        assert urls == {"https://"}
        with pytest.raises(EtcdError), cluster.members[0].client(tls=None, timeout_s=0.5) as plain:
            plain.get("k")
    authority = Authority(tmp_path)
    pair = authority.issue("etcd", "etcd", uses=("server", "client"))
    files = {"cert_file": pair.cert, "key_file": pair.key, "trusted_ca_file": authority.cert}
    with EmbeddedMember(client_cert_auth=True, **files) as etcd, etcd.client() as client:  # type: ignore[arg-type]
        client.put("k", "v")
        etcd.clear()
        assert client.get("k") is None


def put_megabytes(client: BlockingClient, count: int) -> None:
    for number in range(count):
        client.put(str(number), b"x" * 1_000_000)


@pytest.mark.tier("ci")
def test_clear_makes_member_writable_again_after_quota_is_exceeded() -> None:
    makers: list[type[EmbeddedMember] | type[EmbeddedCluster]] = [EmbeddedMember, EmbeddedCluster]
    for maker in makers:
        with maker(quota_backend_bytes=5 << 20) as etcd, etcd.client(timeout_s=20) as client:
            with pytest.raises(EtcdError, match="database space exceeded"):
                # Try to write far more than the 5 MB quota, because the quota check sees the new database size only
                # after a commit.
                put_megabytes(client, 1000)
            etcd.clear()
            put_megabytes(client, 2)
            assert client.alarms() == []


def test_clear_removes_keys_leases_and_auth_state(etcd: EmbeddedMember) -> None:
    with etcd.client() as client:
        client.put("k", "v", lease=client.lease_grant(1000).ID)
        client.user_add("root", "toor")
        client.user_grant_role("root", "root")
        client.role_add("r")
        etcd.clear()
        assert (client.range("", prefix=True).count, client.leases(), client.users(), client.roles()) == (0, [], [], [])
        client.user_add("root", "toor")
        client.user_grant_role("root", "root")
        client.auth_enable()
    etcd.clear()
    with etcd.client() as client:
        client.put("k", "v")
    etcd.stop()
    etcd.clear()
    with etcd.client() as client:
        assert client.get("k") is None


@pytest.mark.tier("ci")
def test_upstream_etcdctl_works_with_embedded_member(etcd: EmbeddedMember, etcd_client: BlockingClient) -> None:
    etcd_client.put("k", "v")
    done = subprocess.run(
        [upstream_binary("etcdctl"), f"--endpoints={etcd.endpoint}", "get", "k"],
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout == "k\nv\n"


def test_embedded_cluster_survives_leader_stop(etcd_cluster: EmbeddedCluster) -> None:
    with etcd_cluster.client(timeout_s=20) as client:
        client.put("k", "v")
        assert len(client.members()) == 3
        leader = etcd_cluster.leader()
        assert leader is not None
        leader.stop()
        found = client.get("k")
        assert found is not None
        while True:
            try:
                client.put("k", "w")
            except EtcdError as error:
                assert error.maybe_applied  # noqa: PT017
            else:
                break
        leader.start()
        assert etcd_cluster.leader() is not leader


def test_the_fixtures_give_every_test_an_empty_member(pytester: pytest.Pytester) -> None:
    pytester.makepyfile("""
        import pytest

        @pytest.mark.parametrize("number", [1, 2])
        def test_empty(etcd_client, etcd, number):
            assert etcd_client.range("", prefix=True).count == 0
            etcd_client.put("k", "v")
            assert etcd.running
    """)
    pytester.syspathinsert(str(ROOT / "src"))
    done = pytester.runpytest_inprocess("-p", "quorate.testing.fixtures", "-p", "no:cacheprovider")
    done.assert_outcomes(passed=2)
