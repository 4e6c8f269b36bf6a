"""lock and elect: a place in the queue under a name, held by a lease that this command renews.

Everything runs on one thread: while it waits for a watch or for a command, it serves the lease.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable
from types import FrameType

from quorate.base.gotext import encode
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.lease import Renewal
from quorate.cli.etcdctl.session import CallError, Session
from quorate.cli.etcdctl.session_watch import Watch
from quorate.cli.framework.process import STOP_SIGNALS, end_text, hold_signals, start_text
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.client import methods, ops
from quorate.client.queueing import before_request, join_request, joined_at
from quorate.client.ranges import prefix_end
from quorate.proto import rpc_pb2 as pb
from quorate.proto.kv_pb2 import Event

ELECT_TTL_S = 60
STEP_S = 0.1
LEAVE_S = 5  # how long a server may take to hear that we leave; the end of the lease says the same


class Stopped(BaseException):
    """SIGINT or SIGTERM has come."""


def _interrupt(_: int, __: FrameType | None) -> None:
    _on_signals(signal.SIG_IGN)  # what follows is not interrupted again
    raise Stopped


def _on_signals(handler: object) -> None:
    for number in STOP_SIGNALS:
        signal.signal(number, handler)  # type: ignore[arg-type]


class QueueEntry:
    """Our place in the queue. `expired` is what we say when the lease ends while we wait."""

    def __init__(self, session: Session, name: str, ttl_s: int, expired: str) -> None:
        granted = session.call(methods.LEASE_GRANT, pb.LeaseGrantRequest(TTL=ttl_s))
        self.session = session
        self.prefix = encode(name) + b"/"
        self.lease = granted.ID
        self.key = self.prefix + b"%x" % granted.ID
        self.revision = 0
        self.header_revision = 0
        self.renewal = Renewal(session, granted.ID, granted.TTL, session.sent_s)
        self._expired = expired

    def take(self, value: bytes) -> None:
        """Queue up and wait until we are first."""
        answer = self.session.call(methods.TXN, join_request(self.key, value, self.lease))
        self.revision, self.header_revision = joined_at(answer), answer.header.revision
        before = before_request(self.prefix, self.revision)
        while (found := self.session.call(methods.RANGE, before)).kvs:
            watch = Watch(
                self.session,
                pb.WatchCreateRequest(key=found.kvs[0].key, start_revision=found.header.revision + 1),
            )
            self.wait_for(watch, deleted=True)
            self.header_revision = 0
        # Nobody is before us; whether we are still there ourselves is another question.
        own = self.session.call(methods.RANGE, pb.RangeRequest(key=self.key))
        self.header_revision = self.header_revision or own.header.revision
        if not own.kvs or own.kvs[0].create_revision != self.revision or self.renewal.lost:
            raise ExitError(ERROR, self._expired)

    def wait_for(self, watch: Watch, deleted: bool) -> list[Event]:
        """Return the events that a watch brings, or those up to a deletion."""
        while True:
            self.renewal.step()
            if self.renewal.lost:
                raise ExitError(ERROR, self._expired)
            response = watch.take(time.monotonic() + STEP_S)
            if response is None:
                continue
            events = list(response.events)
            if response.canceled or (events and not deleted) or any(each.type == Event.DELETE for each in events):
                watch.close()
                return events

    def leave(self) -> None:
        """Delete our key. Raises CallError."""
        self.session.call(methods.DELETE_RANGE, pb.DeleteRangeRequest(key=self.key), LEAVE_S)

    def leave_anew(self) -> None:
        """Do that on a new connection, because a signal has come in the middle of something on this one."""
        self.session.leave()
        self.leave()


def lock(context: Context) -> None:
    """Hold a lock until a signal comes or a command has ended."""
    args = context.args
    if not args:
        raise bad_args("lock takes a lock name argument and an optional command to execute")

    def work(place: QueueEntry) -> None:
        place.take(b"")
        if args[1:]:
            _locked_command(place, args[1:])
        else:
            _hold(context, place, "session expired")

    _in_place(lambda: QueueEntry(context.session, args[0], context.number("ttl"), "mutex: session is expired"), work)


def _in_place(make: Callable[[], QueueEntry], work: Callable[[QueueEntry], None]) -> None:
    """Do some work with a place in a queue. A signal until the work says otherwise gives it back."""
    place: QueueEntry | None = None
    try:
        _on_signals(_interrupt)
        hold_signals(False)
        place = make()
        work(place)
    except Stopped:
        if place is not None:
            place.leave_anew()
        raise ExitError(ERROR, "context canceled") from None


def _hold(context: Context, place: QueueEntry, expired: str) -> None:
    """Show our key, and keep it until a signal comes."""
    found = place.session.call(methods.RANGE, pb.RangeRequest(key=place.key))
    if not found.kvs:
        raise ExitError(ERROR, "lock lost on init")
    try:
        context.printer.show("get", found)
        while not place.renewal.lost:
            place.renewal.step()
            place.session.pump(STEP_S)
    except Stopped:
        place.leave_anew()
    else:
        raise ExitError(ERROR, expired)


def _locked_command(place: QueueEntry, command: list[str]) -> None:
    _on_signals(lambda *_: None)  # the command gets them too, and its end ends the lock
    env = {**os.environ, "ETCD_LOCK_REV": str(place.header_revision)}
    env["ETCD_LOCK_KEY"] = place.key.decode("utf-8", "surrogateescape")
    try:
        process = subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL)
    except OSError as error:
        place.leave()
        raise ExitError(ERROR, start_text(command[0], error)) from None
    while (status := process.poll()) is None:
        if not place.renewal.lost:
            place.renewal.step()
        place.session.pump(0.02)
    try:
        place.leave()
    except CallError:
        if status == 0:  # else there is something more important to say
            raise
    if status:
        raise ExitError(status if status > 0 else 255, end_text(status))


def elect(context: Context) -> None:
    """Campaign, or with -l follow who leads."""
    args = context.args
    if len(args) not in (1, 2):
        raise bad_args("elect takes one election name argument and an optional proposal argument")
    if len(args) == 1 and not context.on("listen"):
        raise bad_args("no proposal argument but -l not set")
    if len(args) == 2 and context.on("listen"):
        raise bad_args("proposal given but -l is set")

    def work(place: QueueEntry) -> None:
        if len(args) == 1:
            _observe(context, place)
        else:
            place.take(encode(args[1]))
            _hold(context, place, "elect: session expired")

    _in_place(lambda: QueueEntry(context.session, args[0], ELECT_TTL_S, "elect: session expired"), work)


def _observe(context: Context, place: QueueEntry) -> None:
    end = prefix_end(place.prefix)
    oldest = ops.range_request(place.prefix, prefix=True, order="ascend", sort_by="create", limit=1)
    try:
        while True:
            found = place.session.call(methods.RANGE, oldest)
            after = found.header.revision + 1
            if not found.kvs:
                watch = Watch(
                    place.session,
                    pb.WatchCreateRequest(
                        key=place.prefix,
                        range_end=end,
                        start_revision=after,
                        filters=[pb.WatchCreateRequest.NODELETE],
                    ),
                )
                place.wait_for(watch, deleted=False)
                continue
            leader = found.kvs[0]
            context.printer.show("get", pb.RangeResponse(header=found.header, kvs=[leader]))
            _follow(context, place, Watch(place.session, pb.WatchCreateRequest(key=leader.key, start_revision=after)))
    except Stopped:
        return


def _follow(context: Context, place: QueueEntry, watch: Watch) -> None:
    """Print what the leader says until it leads no more."""
    while not watch.ended:
        place.renewal.step()
        response = watch.take(time.monotonic() + STEP_S)
        for event in response.events if response is not None else ():
            if event.type == Event.DELETE:
                watch.close()
                return
            assert response is not None
            context.printer.show("get", pb.RangeResponse(header=response.header, kvs=[event.kv]))
