"""Long-running etcdctl commands survive a lost connection and an expired token."""

from __future__ import annotations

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
from tests.compat.etcdctl.forking import ForkServer
from tests.compat.etcdctl.twins import Job, Tool
from tests.support.oracle import Member, running
from tests.support.waiting import until

pytestmark = [pytest.mark.oracle, pytest.mark.process]


@contextmanager
def guarded(kind: str) -> Iterator[Member]:
    """Run a member that knows root."""
    with running(kind, flags=["--bcrypt-cost=4"]) as member:
        with BlockingClient(member.endpoint) as client:
            client.user_add("root", "toor")
            client.user_grant_role("root", "root")
            client.auth_enable()
        yield member


@contextmanager
def session_of(member: Member) -> Iterator[Session]:
    """Log in as root."""
    session = Session([member.endpoint], None, False, 30, client_limits(), log_name="test")
    session.log_in("root", "toor")
    yield session
    session.close()


def void_tokens(member: Member) -> None:
    """A new password, even the same one, makes all of a user's tokens bad."""
    with BlockingClient(member.endpoint, user="root", password="toor") as root:
        root.user_change_password("root", "toor")


def test_a_waiting_lock_outlives_a_restart() -> None:
    """Both streams of the command then need a new connection."""
    forks = ForkServer()
    jobs = []
    try:
        with running("upstream") as member, BlockingClient(member.endpoint) as client:
            tool = Tool(member, forks)
            for place in (1, 2):
                jobs.append(Job(tool, ("lock", "l", "--ttl=60"), False, None))
                until(lambda place=place: client.range("l/", prefix=True).count >= place)
            holder, waiting = jobs
            holder.wait_lines(2)
            member.stop()
            member.start()
            holder.process.send_signal(2)
            assert holder.process.wait(30) == 0
            waiting.wait_lines(2, 30)
            assert waiting.lines[0].startswith("l/")
    finally:
        for job in jobs:
            job.process.kill()
            job.process.wait()
        forks.close()


def test_watches_go_on_together() -> None:
    """Behind a restart they share one new connection and a new token, instead of closing each other's."""
    with (
        guarded("upstream") as member,
        session_of(member) as session,
        BlockingClient(member.endpoint, user="root", password="toor") as client,
    ):
        watches = [Watch(session, pb.WatchCreateRequest(key=key, start_revision=1)) for key in (b"a", b"b")]
        for watch in watches:
            assert watch.take(time.monotonic() + 0.2) is None
        member.stop()
        member.start()
        for key, watch in zip((b"a", b"b"), watches, strict=True):
            client.put(key, "")
            response = watch.take(time.monotonic() + 30)
            assert response is not None
            assert [event.kv.key for event in response.events] == [key]
        conn = session.connection(None)
        for watch in watches:
            assert watch.take(time.monotonic() + 0.2) is None
        assert session.connection(None) is conn


def test_renewals_log_in_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """One that is refused for its token alone loses no lease."""
    ahead_s = 0
    monkeypatch.setattr(lease, "clock_s", lambda: clock_s() + ahead_s)
    with guarded("quorate") as member, session_of(member) as session:
        granted = session.call(LEASE_GRANT, pb.LeaseGrantRequest(TTL=3600))
        renewal = lease.Renewal(session, granted.ID, granted.TTL, clock_s())
        for _ in range(2):
            end_s = time.monotonic() + 30
            while renewal.step() is None:
                assert time.monotonic() < end_s
                session.pump(0.1)
            void_tokens(member)
            ahead_s += 1300


def test_a_watch_logs_in_again() -> None:
    """Its token may have ended before it began."""
    with guarded("quorate") as member, session_of(member) as session:
        void_tokens(member)
        watch = Watch(session, pb.WatchCreateRequest(key=b"k", start_revision=1))
        session.call(PUT, pb.PutRequest(key=b"k"))
        void_tokens(member)
        response = watch.take(time.monotonic() + 30)
        assert response is not None
        assert [event.kv.key for event in response.events] == [b"k"]
