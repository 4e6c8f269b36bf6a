"""`lock` and `elect`: queue under a name, with a key whose lease this command renews.

Everything runs on one thread, which renews the lease while it waits for a watch event or a child process.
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
POLL_INTERVAL_S = 0.1
LEAVE_TIMEOUT_S = 5  # timeout for deleting the key; if that fails, the key expires with its lease


class Stopped(BaseException):
    """SIGINT or SIGTERM was received."""


def _interrupt(_: int, __: FrameType | None) -> None:
    _on_signals(signal.SIG_IGN)  # do not interrupt the cleanup
    raise Stopped


def _on_signals(handler: object) -> None:
    for number in STOP_SIGNALS:
        signal.signal(number, handler)  # type: ignore[arg-type]


class QueueEntry:
    """This command's key in the queue. `expired` is the error text if the lease expires while it waits."""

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
        """Join the queue, and wait until this entry is first."""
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
        # No key is ahead of this entry, but its own key may have been deleted meanwhile.
        own = self.session.call(methods.RANGE, pb.RangeRequest(key=self.key))
        self.header_revision = self.header_revision or own.header.revision
        if not own.kvs or own.kvs[0].create_revision != self.revision or self.renewal.lost:
            raise ExitError(ERROR, self._expired)

    def wait_for(self, watch: Watch, deleted: bool) -> list[Event]:
        """Return the watch's next events. If `deleted`, skip responses until one contains a deletion."""
        while True:
            self.renewal.step()
            if self.renewal.lost:
                raise ExitError(ERROR, self._expired)
            response = watch.take(time.monotonic() + POLL_INTERVAL_S)
            if response is None:
                continue
            events = list(response.events)
            if response.canceled or (events and not deleted) or any(each.type == Event.DELETE for each in events):
                watch.close()
                return events

    def leave(self) -> None:
        """Delete this entry's key. Raises CallError."""
        self.session.call(methods.DELETE_RANGE, pb.DeleteRangeRequest(key=self.key), LEAVE_TIMEOUT_S)

    def leave_after_signal(self) -> None:
        """Delete the key on a new connection, because a signal may have interrupted a call on the current one."""
        self.session.leave()
        self.leave()


def lock(context: Context) -> None:
    """Hold a lock until a signal arrives or the given command exits."""
    args = context.args
    if not args:
        raise bad_args("lock takes a lock name argument and an optional command to execute")

    def work(entry: QueueEntry) -> None:
        entry.take(b"")
        if args[1:]:
            _locked_command(entry, args[1:])
        else:
            _hold(context, entry, "session expired")

    _with_entry(lambda: QueueEntry(context.session, args[0], context.number("ttl"), "mutex: session is expired"), work)


def _with_entry(make: Callable[[], QueueEntry], work: Callable[[QueueEntry], None]) -> None:
    """Run `work` with a queue entry. A signal deletes the entry, unless `work` handles the signal itself."""
    entry: QueueEntry | None = None
    try:
        _on_signals(_interrupt)
        hold_signals(False)
        entry = make()
        work(entry)
    except Stopped:
        if entry is not None:
            entry.leave_after_signal()
        raise ExitError(ERROR, "context canceled") from None


def _hold(context: Context, entry: QueueEntry, expired: str) -> None:
    """Print the entry's key, and keep it until a signal arrives."""
    found = entry.session.call(methods.RANGE, pb.RangeRequest(key=entry.key))
    if not found.kvs:
        raise ExitError(ERROR, "lock lost on init")
    try:
        context.printer.show("get", found)
        while not entry.renewal.lost:
            entry.renewal.step()
            entry.session.pump(POLL_INTERVAL_S)
    except Stopped:
        entry.leave_after_signal()
    else:
        raise ExitError(ERROR, expired)


def _locked_command(entry: QueueEntry, command: list[str]) -> None:
    _on_signals(lambda *_: None)  # the child gets the signals too; its exit releases the lock
    env = {**os.environ, "ETCD_LOCK_REV": str(entry.header_revision)}
    env["ETCD_LOCK_KEY"] = entry.key.decode("utf-8", "surrogateescape")
    try:
        process = subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL)
    except OSError as error:
        entry.leave()
        raise ExitError(ERROR, start_text(command[0], error)) from None
    while (status := process.poll()) is None:
        if not entry.renewal.lost:
            entry.renewal.step()
        entry.session.pump(0.02)
    try:
        entry.leave()
    except CallError:
        if status == 0:  # otherwise the command's failure is the more important error
            raise
    if status:
        raise ExitError(status if status > 0 else 255, end_text(status))


def elect(context: Context) -> None:
    """Campaign in an election, or with -l print each leader."""
    args = context.args
    if len(args) not in (1, 2):
        raise bad_args("elect takes one election name argument and an optional proposal argument")
    if len(args) == 1 and not context.on("listen"):
        raise bad_args("no proposal argument but -l not set")
    if len(args) == 2 and context.on("listen"):
        raise bad_args("proposal given but -l is set")

    def work(entry: QueueEntry) -> None:
        if len(args) == 1:
            _observe(context, entry)
        else:
            entry.take(encode(args[1]))
            _hold(context, entry, "elect: session expired")

    _with_entry(lambda: QueueEntry(context.session, args[0], ELECT_TTL_S, "elect: session expired"), work)


def _observe(context: Context, entry: QueueEntry) -> None:
    end = prefix_end(entry.prefix)
    oldest = ops.range_request(entry.prefix, prefix=True, order="ascend", sort_by="create", limit=1)
    try:
        while True:
            found = entry.session.call(methods.RANGE, oldest)
            after = found.header.revision + 1
            if not found.kvs:
                watch = Watch(
                    entry.session,
                    pb.WatchCreateRequest(
                        key=entry.prefix,
                        range_end=end,
                        start_revision=after,
                        filters=[pb.WatchCreateRequest.NODELETE],
                    ),
                )
                entry.wait_for(watch, deleted=False)
                continue
            leader = found.kvs[0]
            context.printer.show("get", pb.RangeResponse(header=found.header, kvs=[leader]))
            _follow(context, entry, Watch(entry.session, pb.WatchCreateRequest(key=leader.key, start_revision=after)))
    except Stopped:
        return


def _follow(context: Context, entry: QueueEntry, watch: Watch) -> None:
    """Print the leader's proposals until its key is deleted."""
    while not watch.ended:
        entry.renewal.step()
        response = watch.take(time.monotonic() + POLL_INTERVAL_S)
        for event in response.events if response is not None else ():
            if event.type == Event.DELETE:
                watch.close()
                return
            assert response is not None
            context.printer.show("get", pb.RangeResponse(header=response.header, kvs=[event.kv]))
