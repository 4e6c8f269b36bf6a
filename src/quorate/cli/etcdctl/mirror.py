"""`make-mirror`: copy all keys under a prefix to another cluster, then keep copying changes."""

from __future__ import annotations

import time
from collections.abc import Sequence

from quorate import errors
from quorate.base.gotext import encode
from quorate.cli.etcdctl.connect import open_session
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.session import Session
from quorate.cli.etcdctl.session_watch import Watch, cancel_text
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.client import methods
from quorate.client.ranges import prefix_end
from quorate.proto import rpc_pb2 as pb
from quorate.proto.kv_pb2 import Event

PAGE = 1000
REPORT_S = 30.0


class Mirror:
    """The state of one `make-mirror` run."""

    def __init__(self, context: Context, source: Session, target: Session) -> None:
        self.context = context
        self.source = source
        self.target = target
        self.prefix = encode(context.text("prefix"))
        self.start, self.end = self.prefix or b"\0", prefix_end(self.prefix)
        self.target_prefix = encode(context.text("dest-prefix"))
        self.max_ops = context.number("max-txn-ops")
        self.total = 0
        self.report_s = time.monotonic() + REPORT_S

    def report(self) -> None:
        if time.monotonic() >= self.report_s:
            self.report_s += REPORT_S
            self.context.print(f"{self.total}\n")

    def key(self, key: bytes) -> bytes:
        """Return a key's name in the target."""
        return key.replace(self.prefix, self.target_prefix, 1)

    def base(self) -> int:
        """Copy the existing keys, and return the revision at which they were read."""
        revision = self.source.call(methods.RANGE, pb.RangeRequest(key=self.prefix or b"foo")).header.revision
        start = self.start
        while True:
            request = pb.RangeRequest(key=start, range_end=self.end, limit=PAGE, revision=revision)
            page = self.source.call(methods.RANGE, request)
            for kv in page.kvs:
                self.target.call(methods.PUT, pb.PutRequest(key=self.key(kv.key), value=kv.value))
                self.total += 1
                self.report()
            if not page.more:
                return revision
            start = page.kvs[-1].key + b"\0"

    def follow(self, revision: int) -> None:
        """Copy every change after the revision, in one transaction per revision (split at --max-txn-ops)."""
        request = pb.WatchCreateRequest(key=self.start, range_end=self.end, start_revision=revision + 1)
        watch = Watch(self.source, request)
        while not watch.ended:
            response = watch.take(min(self.report_s, time.monotonic() + 1.0))
            self.report()
            self.target.pump(0)
            if response is None:
                continue
            if response.compact_revision:
                raise ExitError(ERROR, errors.COMPACTED.text)
            if response.canceled:
                raise ExitError(ERROR, cancel_text(response))
            self.apply(response.events)

    def apply(self, events: Sequence[Event]) -> None:
        ops: list[pb.RequestOp] = []
        last = 0
        for event in events:
            if ops and (event.kv.mod_revision > last or len(ops) >= self.max_ops):
                self.target.call(methods.TXN, pb.TxnRequest(success=ops))
                ops = []
            last = event.kv.mod_revision
            key = self.key(event.kv.key)
            if event.type == Event.PUT:
                ops.append(pb.RequestOp(request_put=pb.PutRequest(key=key, value=event.kv.value)))
            else:
                ops.append(pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key)))
            self.total += 1
        if ops:
            self.target.call(methods.TXN, pb.TxnRequest(success=ops))


def run(context: Context) -> None:
    context.expect(1, "make-mirror takes one destination argument")
    target = open_session(context, [context.args[0]], side="dest-")
    try:
        mirror = Mirror(context, context.session, target)
        if context.on("no-dest-prefix") and mirror.target_prefix:
            raise bad_args("`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one")
        revision = max(context.number("rev") - 1, 0)
        if revision == 0:
            if not context.on("no-dest-prefix") and not mirror.target_prefix:
                mirror.target_prefix = mirror.prefix
            revision = mirror.base()
        mirror.follow(revision)
    finally:
        target.close()
