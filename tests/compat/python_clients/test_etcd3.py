"""Typical code written for python-etcd3 works with its replacement, quorate.compat.etcd3.

python-etcd3's own test suite is run separately, by tools/etcd3_suite.py.
"""

import io
import subprocess
import sys
import threading
import time
from typing import Any

import grpc
import pytest

from quorate.compat import etcd3
from quorate.compat.etcd3 import etcdrpc, exceptions, utils, watch
from quorate.compat.etcd3.events import DeleteEvent, PutEvent
from quorate.testing import EmbeddedMember
from tests.support.oracle import ROOT, Member
from tests.support.ports import free_port

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


def test_put_get_replace_and_delete_follow_python_etcd3_api(etcd: etcd3.Etcd3Client) -> None:
    assert etcd.get("a/1") == (None, None)
    first = etcd.put("a/1", "one").header.revision
    assert etcd.put("a/1", b"uno", prev_kv=True).prev_kv.value == b"one"
    etcd.put("a/2", "two")
    value, meta = etcd.get("a/1")
    assert meta is not None
    assert (value, meta.key, meta.create_revision, meta.version, meta.lease_id) == (b"uno", b"a/1", first, 2, 0)
    assert meta.response_header.revision == first + 2
    assert [value for value, _ in etcd.get_prefix("a/", sort_order="descend")] == [b"two", b"uno"]
    assert [meta.key for _, meta in etcd.get_range("a/1", "a/2", keys_only=True)] == [b"a/1"]
    assert len(list(etcd.get_all())) == 2
    assert len(list(etcd.get_prefix("", limit=1))) == 1
    assert etcd.get_all_response(count_only=True).count == 2
    assert [etcd.put_if_not_exists("a/3", "x"), etcd.put_if_not_exists("a/3", "y")] == [True, False]
    assert [etcd.replace("a/3", "x", "z"), etcd.replace("a/3", "x", "z")] == [True, False]
    assert [etcd.delete("a/3"), etcd.delete("a/3")] == [True, False]
    assert etcd.delete("a/3", return_response=True).deleted == 0
    assert etcd.delete_prefix("a/").deleted == 2
    with pytest.raises(TypeError, match="Don't use key or range_end with prefix"):
        etcd.get_prefix("a/", range_end="b")  # type: ignore[call-arg]


def test_transactions_support_compares_and_nesting(etcd: etcd3.Etcd3Client) -> None:
    of = etcd.transactions
    etcd.put("k", "v")
    compare = [of.value("k") == "v", of.version("k") > 0, of.create("no") == 0, of.mod("k") != 1]
    inner = of.txn([of.version("k") < 1], [], [of.put("k", "w")])
    done, answers = etcd.transaction(compare, [of.get("k"), inner, of.delete("no")], [])
    assert done
    assert [(value, meta.key) for value, meta in answers[0]] == [(b"v", b"k")]
    assert not answers[1].response_txn.succeeded
    assert answers[2].response_delete_range.deleted == 0
    assert etcd.get("k")[0] == b"w"
    assert etcd.transaction([of.value("k", utils.increment_last_byte(b"k")) == "v"], failure=[of.get("k")])[0] is False
    with pytest.raises(ValueError, match="op must be one of"):
        etcd.transaction([of.value("k")])


def test_watches_deliver_events_and_report_timeout_and_compaction(etcd: etcd3.Etcd3Client) -> None:
    revision = etcd.put("w/1", "1").header.revision
    etcd.delete("w/1")
    events, cancel = etcd.watch_prefix("w/", start_revision=revision, prev_kv=True)
    first, second = next(events), next(events)
    assert isinstance(first, PutEvent)
    assert isinstance(second, DeleteEvent)
    assert (first.key, first.value, second.mod_revision, second.prev_value) == (b"w/1", b"1", revision + 1, b"1")
    cancel()
    assert list(events) == []
    only = etcd.watch_once_response("w/1", start_revision=revision, filters=[etcdrpc.WatchCreateRequest.NOPUT])
    assert [event.mod_revision for event in only.events] == [revision + 1]
    with pytest.raises(exceptions.WatchTimedOut):
        etcd.watch_once("w/1", timeout=0.05)
    etcd.compact(revision + 1)
    events, _ = etcd.watch("w/1", start_revision=revision)
    with pytest.raises(exceptions.RevisionCompactedError) as caught:
        next(events)
    assert caught.value.compacted_revision == revision + 1


def test_watch_callback_may_use_client_and_cancel_its_watch(etcd: etcd3.Etcd3Client) -> None:
    ended = threading.Event()
    seen: list[bytes] = []

    def callback(response: object) -> None:
        assert isinstance(response, etcd3.watch.WatchResponse)
        seen.extend(event.value for event in response.events)
        etcd.cancel_watch(number)
        etcd.put("c", "more")
        ended.set()
        raise KeyError  # An exception in a callback is logged, and must not break other watches.

    number = etcd.add_watch_callback("c", callback)
    etcd.put("c", "1")
    assert ended.wait(20)
    assert etcd.watch_once("c", start_revision=1 + etcd.put("c", "2").header.revision - 1).value == b"2"
    assert seen == [b"1"]


def test_watch_creation_timeout_leaks_no_thread() -> None:
    before = set(threading.enumerate())
    with etcd3.client("127.0.0.1", 1, timeout=0.05) as client:
        with pytest.raises(exceptions.WatchTimedOut):
            client.add_watch_callback("k", print)
        for thread in set(threading.enumerate()) - before:
            if thread.name.startswith("etcd3-watch"):
                thread.join(20)
                assert not thread.is_alive()


def test_watch_survives_server_restart_and_ends_when_client_closes() -> None:
    with EmbeddedMember() as member:
        with etcd3.client("127.0.0.1", member.client_port) as etcd:
            events, _ = etcd.watch("k")
            etcd.put("k", "1")
            member.restart()
            etcd.put("k", "2")
            assert [next(events).value, next(events).value] == [b"1", b"2"]
        with pytest.raises(grpc.RpcError, match="Channel closed!"):
            next(events)


def test_two_threads_starting_first_watch_share_one_watcher_object(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulates a second thread that asks for the watcher while the first thread is constructing it."""
    others: list[watch.Watcher] = []

    class Slow(watch.Watcher):
        def __init__(self, *args: Any) -> None:
            super().__init__(*args)
            monkeypatch.undo()
            others.append(etcd.watcher)

    monkeypatch.setattr(watch, "Watcher", Slow)
    with etcd3.client(port=free_port()) as etcd:
        assert [etcd.watcher] == others


def test_a_misspelt_option_is_a_type_error() -> None:
    with etcd3.client(port=free_port()) as etcd, pytest.raises(TypeError, match="limt"):
        etcd.get_prefix("k", limt=1)


def test_empty_prefix_deletes_nothing(etcd: etcd3.Etcd3Client) -> None:
    etcd.put("kept", "v")
    build = etcd.transactions
    with pytest.raises(ValueError, match="empty prefix"):
        etcd.delete_prefix("")
    with pytest.raises(ValueError, match="empty prefix"):
        etcd.transaction([], [build.txn([], [], [build.delete("", utils.increment_last_byte(b""))])])
    assert etcd.get("kept")[0] == b"v"
    etcd.transaction([], [build.delete("\0", "\0")])
    assert etcd.get("kept")[0] is None


def test_leases_and_locks_follow_python_etcd3_api(etcd: etcd3.Etcd3Client) -> None:
    lease = etcd.lease(30)
    etcd.put("leased", "x", lease=lease)
    assert (lease.keys, lease.granted_ttl, lease.remaining_ttl <= 30) == ([b"leased"], 30, True)
    assert lease.refresh()[0].TTL == 30
    lease.revoke()
    assert (etcd.get("leased")[0], lease.refresh()[0].TTL, lease.remaining_ttl) == (None, 0, -1)

    mine, yours = etcd.lock("l", ttl=30), etcd.lock("l", ttl=30)
    with pytest.raises(ValueError, match="No lease associated"):
        mine.refresh()
    before = len(etcd.leasestub.LeaseLeases(etcdrpc.LeaseLeasesRequest()).leases)
    with mine:
        assert (mine.is_acquired(), yours.is_acquired(), yours.acquire(timeout=0)) == (True, False, False)
        assert len(etcd.leasestub.LeaseLeases(etcdrpc.LeaseLeasesRequest()).leases) == before + 1
        waiter = threading.Thread(target=yours.acquire, args=(None,))
        waiter.start()
    waiter.join(20)
    assert (mine.is_acquired(), yours.is_acquired(), mine.release(), yours.release()) == (False, True, False, True)


def test_lock_keeps_waiting_after_its_watch_times_out(etcd: etcd3.Etcd3Client, monkeypatch: pytest.MonkeyPatch) -> None:
    holder = etcd.lock("slow")
    assert holder.acquire()

    def slow(*_: object, **__: object) -> None:
        holder.release()
        raise exceptions.WatchTimedOut

    monkeypatch.setattr(etcd, "watch_once", slow)
    assert etcd.lock("slow").acquire(timeout=None)


def test_with_block_does_not_run_if_lock_times_out(etcd: etcd3.Etcd3Client, monkeypatch: pytest.MonkeyPatch) -> None:
    assert etcd.lock("busy").acquire()
    waiting = etcd.lock("busy")
    monkeypatch.setattr(waiting, "acquire", lambda: etcd3.Lock.acquire(waiting, timeout=0))
    with pytest.raises(exceptions.LockTimeoutError), waiting:
        pytest.fail("two holders")


def test_status_members_snapshot_and_alarms_follow_python_etcd3_api(etcd: etcd3.Etcd3Client, member: Member) -> None:
    status = etcd.status()
    assert status.leader is not None
    assert [each.id for each in etcd.members] == [status.leader.id]
    assert status.leader.client_urls == [member.url]
    assert status.db_size > 0
    assert isinstance(etcd.hash(), int)
    etcd.defragment()
    file = io.BytesIO()
    etcd.snapshot(file)
    assert len(file.getvalue()) % 512 == 32
    try:
        assert [each.alarm_type for each in etcd.create_alarm(status.leader.id)] == [etcdrpc.NOSPACE]
        assert [each.member_id for each in status.leader.active_alarms] == [status.leader.id]
    finally:
        etcd.disarm_alarm(status.leader.id)
    assert list(etcd.list_alarms()) == []


def test_errors_are_raised_as_python_etcd3_exceptions(etcd: etcd3.Etcd3Client) -> None:
    with pytest.raises(exceptions.PreconditionFailedError, match="lease already exists"):
        etcd.lease(5, lease_id=etcd.lease(5).id)
    with pytest.raises(grpc.RpcError) as caught:
        etcd.compact(10**9)
    assert (caught.value.code(), caught.value.details()) == (  # type: ignore[attr-defined]
        grpc.StatusCode.OUT_OF_RANGE,
        "etcdserver: mvcc: required revision is a future revision",
    )
    begun_s = time.monotonic()
    with etcd3.client("127.0.0.1", 1) as unreachable, pytest.raises(exceptions.ConnectionFailedError):
        unreachable.get("k")
    assert time.monotonic() - begun_s < 20
    with pytest.raises(ValueError, match="both user and password"):
        etcd3.client(user="u")
    with pytest.raises(ValueError, match="cert_cert and cert_key must both"):
        etcd3.client(ca_cert="ca", cert_key="key")


def test_client_authenticates_with_user_and_password() -> None:
    with EmbeddedMember() as member, member.client() as root:
        with pytest.raises(exceptions.RpcError, match="authentication is not enabled"):
            etcd3.client("127.0.0.1", member.client_port, user="root", password="toor")
        root.user_add("root", "toor")
        root.user_grant_role("root", "root")
        root.auth_enable()
        with etcd3.client("127.0.0.1", member.client_port, user="root", password="toor") as etcd:
            etcd.put("k", "v")
            assert etcd.get("k")[0] == b"v"
        with pytest.raises(grpc.RpcError, match="authentication failed"):
            etcd3.client("127.0.0.1", member.client_port, user="root", password="wrong")


WITHOUT_GRPCIO = """
import sys
from quorate.compat import etcd3
from quorate.compat.etcd3.exceptions import RpcError
try:
    etcd3.client("127.0.0.1", int(sys.argv[1])).compact(10**9)
except RpcError as error:
    print(error.code().name, error.code().value[0], error.details(), "grpc" in sys.modules)
"""


def test_client_does_not_import_grpcio(member: Member) -> None:
    command = [sys.executable, "-c", WITHOUT_GRPCIO, str(member.client_port)]
    done = subprocess.run(command, capture_output=True, text=True, check=False, env={"PYTHONPATH": f"{ROOT}/src"})
    assert done.stdout == "OUT_OF_RANGE 11 etcdserver: mvcc: required revision is a future revision False\n", (
        done.stderr
    )
