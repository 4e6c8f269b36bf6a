"""Long-running etcdctl commands survive a lost connection and an expired token."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from quorate.cli.etcdctl import lease
from quorate.cli.etcdctl.session import Session
from quorate.cli.etcdctl.session_watch import Watch
from quorate.client import BlockingClient
from quorate.client.methods import LEASE_GRANT, PUT
from quorate.client.policy import client_limits, clock_s
from quorate.proto import rpc_pb2 as pb
from tests.compat.etcdctl.auth import invalidate_tokens, member_with_auth
from tests.compat.etcdctl.comparison import Job, Setup
from tests.compat.members import restart_with_open_streams, running_single
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@contextmanager
def session_of(member: Member) -> Iterator[Session]:
    """Log in as root."""
    session = Session([member.endpoint], None, False, 30, client_limits(), log_name="test")
    session.log_in("root", "toor")
    yield session
    session.close()


def test_waiting_lock_survives_server_restart() -> None:
    """Both the watch stream and the keepalive stream of `etcdctl lock` must reconnect."""
    jobs = []
    try:
        with running_single("upstream") as member, BlockingClient(member.endpoint) as client:
            setup = Setup("quorate", member)
            for position in (1, 2):
                jobs.append(Job(setup, ("lock", "l", "--ttl=60"), False, None))
                until(lambda position=position: client.range("l/", prefix=True).count >= position)
            holder, waiting = jobs
            holder.wait_lines(2)
            restart_with_open_streams(member)
            holder.process.send_signal(2)
            assert holder.process.wait(30) == 0
            waiting.wait_lines(2, 30)
            assert waiting.lines[0].startswith("l/")
    finally:
        for job in jobs:
            job.process.kill()
            job.process.wait()


def test_watches_share_one_new_connection_after_server_restart() -> None:
    """The watches must also share one new auth token, and no watch may close a connection that another one uses."""
    with (
        member_with_auth("upstream") as member,
        session_of(member) as session,
        BlockingClient(member.endpoint, user="root", password="toor") as client,
    ):
        watches = [Watch(session, pb.WatchCreateRequest(key=key, start_revision=1)) for key in (b"a", b"b")]
        for watch in watches:
            assert watch.take(time.monotonic() + 0.2) is None
        restart_with_open_streams(member)
        for key, watch in zip((b"a", b"b"), watches, strict=True):
            client.put(key, "")
            response = watch.take(time.monotonic() + 30)
            assert response is not None
            assert [event.kv.key for event in response.events] == [key]
        conn = session.connection(None)
        for watch in watches:
            assert watch.take(time.monotonic() + 0.2) is None
        assert session.connection(None) is conn


def test_lease_renewal_authenticates_again_when_token_is_invalid(monkeypatch: pytest.MonkeyPatch) -> None:
    """etcdctl must keep the lease if a renewal fails only because the auth token is no longer valid."""
    ahead_s = 0
    monkeypatch.setattr(lease, "clock_s", lambda: clock_s() + ahead_s)
    with member_with_auth("quorate") as member, session_of(member) as session:
        granted = session.call(LEASE_GRANT, pb.LeaseGrantRequest(TTL=3600))
        renewal = lease.Renewal(session, granted.ID, granted.TTL, clock_s())
        for _ in range(2):
            end_s = time.monotonic() + 30
            while renewal.step() is None:
                assert time.monotonic() < end_s
                session.pump(0.1)
            invalidate_tokens(member)
            ahead_s += 1300


def test_watch_authenticates_again_when_token_is_invalid() -> None:
    """The token may already be invalid when the watch is created."""
    with member_with_auth("quorate") as member, session_of(member) as session:
        invalidate_tokens(member)
        watch = Watch(session, pb.WatchCreateRequest(key=b"k", start_revision=1))
        session.call(PUT, pb.PutRequest(key=b"k"))
        invalidate_tokens(member)
        response = watch.take(time.monotonic() + 30)
        assert response is not None
        assert [event.kv.key for event in response.events] == [b"k"]
