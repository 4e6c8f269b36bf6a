"""Sends each request to upstream etcd and to Quorate, and compares the responses.

Both servers get the same requests in the same order, so their revisions and contents are equal. After one difference
further comparisons are meaningless, so every later example reports that difference again. `same` allows these
differences:

    cluster and member IDs, Raft terms, names and URLs       specific to each member
    Hash                                                     includes the member names
    the error when two operations of a transaction fail      the order of checks varies between etcd versions
    the reason why a stream message is malformed             upstream has one text for all reasons
    the lease in a keys_only response                        3.7.4 returns 0; see docs/reference/compatibility.md
    order of keys that sort equal, and of a lease's keys     unspecified
    the batching of events, and their order across watchers  depends on timing
    responses to progress requests                           depend on timing
"""

import hashlib
import queue
import re
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from typing import NoReturn

import grpc

from quorate.interfaces import NullLog
from quorate.proto import rpc_pb2 as pb
from quorate.runtime.disk import OsDisk
from quorate.storage.bolt.db import Db
from tests.compat.differential.requests import State
from tests.support.oracle import Member

KV = "/etcdserverpb.KV/"
LEASE = "/etcdserverpb.Lease/"
MAINTENANCE = "/etcdserverpb.Maintenance/"
CLUSTER = "/etcdserverpb.Cluster/"

RESPONSES = {
    KV + "Range": pb.RangeResponse,
    KV + "Put": pb.PutResponse,
    KV + "DeleteRange": pb.DeleteRangeResponse,
    KV + "Txn": pb.TxnResponse,
    KV + "Compact": pb.CompactionResponse,
    LEASE + "LeaseGrant": pb.LeaseGrantResponse,
    LEASE + "LeaseRevoke": pb.LeaseRevokeResponse,
    LEASE + "LeaseTimeToLive": pb.LeaseTimeToLiveResponse,
    LEASE + "LeaseLeases": pb.LeaseLeasesResponse,
    MAINTENANCE + "Status": pb.StatusResponse,
    MAINTENANCE + "Hash": pb.HashResponse,
    MAINTENANCE + "HashKV": pb.HashKVResponse,
    MAINTENANCE + "Alarm": pb.AlarmResponse,
    MAINTENANCE + "Defragment": pb.DefragmentResponse,
    MAINTENANCE + "MoveLeader": pb.MoveLeaderResponse,
    MAINTENANCE + "Downgrade": pb.DowngradeResponse,
    CLUSTER + "MemberList": pb.MemberListResponse,
    CLUSTER + "MemberAdd": pb.MemberAddResponse,
    CLUSTER + "MemberRemove": pb.MemberRemoveResponse,
    CLUSTER + "MemberUpdate": pb.MemberUpdateResponse,
    CLUSTER + "MemberPromote": pb.MemberPromoteResponse,
    KV + "Nothing": pb.RangeResponse,
    "/etcdserverpb.Nothing/Range": pb.RangeResponse,
}

# The errors that a server can return when it validates a transaction's operations, before it executes any of them.
CHECK_ERRORS = {
    ("NOT_FOUND", "etcdserver: requested lease not found"),
    ("INVALID_ARGUMENT", "etcdserver: key not found"),
    ("OUT_OF_RANGE", "etcdserver: mvcc: required revision has been compacted"),
    ("OUT_OF_RANGE", "etcdserver: mvcc: required revision is a future revision"),
}

# Only `Runner.settle` writes and watches this key, to detect that all watchers have caught up.
SENTINEL = b"~settled"
SENTINEL_ID = 1000

COMPARED_BUCKETS = [b"key", b"lease", b"alarm"]

OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.max_send_message_length", -1)]


class DifferenceError(AssertionError):
    """The two servers answered differently."""


class RecordedWatch:
    """One watch stream and all its responses."""

    def __init__(self, channel: grpc.Channel) -> None:
        self.outbox: queue.Queue[pb.WatchRequest | bytes | None] = queue.Queue()
        self.responses: list[pb.WatchResponse] = []
        self.end: object = None
        call = channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=_encode,
            response_deserializer=pb.WatchResponse.FromString,
        )
        self.call = call(self._requests())
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _requests(self) -> Iterator[pb.WatchRequest | bytes]:
        while (request := self.outbox.get()) is not None:
            yield request

    def _read(self) -> None:
        try:
            for response in self.call:
                self.responses.append(response)
            self.end = "OK"
        except grpc.RpcError as error:
            self.end = _status(error)

    def close(self) -> None:
        """End the stream."""
        self.outbox.put(None)
        self.call.cancel()
        self.reader.join(5)

    def ids(self) -> set[int]:
        """Return the IDs of the watchers for which the server would still answer a cancel request.

        These are the active watchers, and the watchers that the server canceled because of a compaction.
        """
        controls = [r for r in list(self.responses) if r.created or r.canceled]
        last = {r.watch_id: r.canceled and not r.compact_revision for r in controls}
        return {watch_id for watch_id, canceled in last.items() if not canceled}

    def sentinels(self, watch_id: int) -> set[int]:
        """Return the revisions of the sentinel key's events that a watcher has received."""
        return {e.kv.mod_revision for r in list(self.responses) if r.watch_id == watch_id for e in r.events}

    def summary(self) -> dict[int, list[object]]:
        """Return the control messages and events of each watch ID, ignoring how events were grouped into responses."""
        found: dict[int, list[object]] = {-2: [self.end]} if self.end else {}
        for r in list(self.responses):
            if r.watch_id in (SENTINEL_ID, SENTINEL_ID + 1):
                continue
            if r.watch_id == -1 and not r.created and not r.canceled:
                continue  # Skip progress responses, because whether the server sends one depends on timing.
            items = found.setdefault(r.watch_id, [])
            if r.created or r.canceled:
                items.append((r.created, r.canceled, r.compact_revision, r.cancel_reason))
            for event in r.events:
                if event.kv.key != SENTINEL:
                    items.append((event.type, event.kv.SerializeToString(), event.prev_kv.SerializeToString()))
        return found


class Stubs:
    """The gRPC stubs for one server."""

    def __init__(self, member: Member) -> None:
        self.member = member
        self.channel = grpc.insecure_channel(member.endpoint, OPTIONS)
        self.calls = {
            path: self.channel.unary_unary(path, request_serializer=_encode, response_deserializer=kind.FromString)
            for path, kind in RESPONSES.items()
        }
        self.snapshot = self.channel.unary_stream(
            MAINTENANCE + "Snapshot",
            request_serializer=_encode,
            response_deserializer=pb.SnapshotResponse.FromString,
        )
        self.keepalive = self.channel.stream_stream(
            LEASE + "LeaseKeepAlive",
            request_serializer=_encode,
            response_deserializer=pb.LeaseKeepAliveResponse.FromString,
        )

    def identity(self) -> tuple[int, list[str]]:
        """Return the ID and the peer URLs of the cluster's only member."""
        member = self.calls[CLUSTER + "MemberList"](pb.MemberListRequest(), timeout=15).members[0]
        return member.ID, list(member.peerURLs)

    def close(self) -> None:
        """Close the channel."""
        self.channel.close()


class Runner:
    """Sends requests to both servers, and tracks their common state."""

    def __init__(self, upstream: Member, quorate: Member) -> None:
        self.upstream = Stubs(upstream)
        self.quorate = Stubs(quorate)
        self.state = State()
        self.operations = 0
        self.watches: tuple[RecordedWatch, RecordedWatch] | None = None
        self.trace: list[tuple[str, object]] = []
        self.difference = ""
        self.corrupt = False  # True while the CORRUPT alarm blocks writes.
        self.watched = False  # True if the current Hypothesis example has created a watcher.
        self.new_watcher = False  # True if a watcher was created since the last call of `settle`.

    def close(self) -> None:
        """Close the connections to both servers."""
        self.end_watches()
        self.upstream.close()
        self.quorate.close()

    def call(self, path: str, request: object, quorate_request: object = None) -> tuple[object, object]:
        """Call both servers and compare. Returns both outcomes, each a message or a (code, text) pair.

        A request is a message or its bytes. If it contains server-specific IDs, pass Quorate's as `quorate_request`.
        """
        if path == KV + "Compact":
            # Let all watchers catch up before compacting. Otherwise the compaction might cancel a lagging watcher on
            # only one of the servers.
            self.settle()
        self.trace.append((path, request))
        requests = (request, request if quorate_request is None else quorate_request)
        sides = (self.upstream, self.quorate)
        futures = [side.calls[path].future(r, timeout=15) for side, r in zip(sides, requests, strict=True)]
        upstream, quorate = (_outcome(future) for future in futures)
        self.operations += 1
        if isinstance(quorate, pb.LeaseTimeToLiveResponse) and quorate_request is not None:
            assert quorate.ID == requests[1].ID
            quorate.ID = request.ID
        if not same(path, request, upstream, quorate):
            if path == MAINTENANCE + "HashKV":
                self.take_snapshot()  # Comparing snapshots shows which records cause the hash mismatch.
            self.report_difference(upstream, quorate)
        self.track_revisions(path, request, upstream)
        return upstream, quorate

    def report_difference(self, upstream: object, quorate: object) -> NoReturn:
        """Raise DifferenceError with both responses and the last requests of this example."""
        steps = "\n".join(f"{path} {short(request)}" for path, request in self.trace[-60:])
        self.difference = f"{steps}\nupstream: {short(upstream, 1500)}\nQuorate: {short(quorate, 1500)}"
        raise DifferenceError(self.difference)

    def track_revisions(self, path: str, request: object, outcome: object) -> None:
        """Update the tracked revisions from a response."""
        if isinstance(outcome, tuple) or not hasattr(outcome, "header"):
            return
        before = self.state.revision
        revision = outcome.header.revision
        if path == KV + "Compact":
            self.state.compacted.add(request.revision)
        if revision > before:
            self.state.revision = revision
            if path == KV + "Txn":
                self.state.transactions.add(revision)

    def reset(self) -> None:
        """Reset both servers for a new Hypothesis example, so that each has one key, two leases and new watch streams.

        The example's requests choose their revisions relative to the revision after this reset.
        """
        if self.difference:
            raise DifferenceError(self.difference)
        self.end_watches()
        self.trace = []
        listed, _ = self.call(LEASE + "LeaseLeases", pb.LeaseLeasesRequest())
        for lease in listed.leases:
            self.call(LEASE + "LeaseRevoke", pb.LeaseRevokeRequest(ID=lease.ID))
        self.call(KV + "DeleteRange", pb.DeleteRangeRequest(key=b"\0", range_end=b"\0"))
        self.call(KV + "Put", pb.PutRequest(key=b"start", value=b"0"))
        for lease in (1, 2):
            self.call(LEASE + "LeaseGrant", pb.LeaseGrantRequest(TTL=100_000, ID=lease))
        self.state.base = self.state.revision
        self.watched = self.new_watcher = False
        self.watches = (RecordedWatch(self.upstream.channel), RecordedWatch(self.quorate.channel))
        request = pb.WatchCreateRequest(key=SENTINEL, watch_id=SENTINEL_ID)
        for stream in self.watches:
            stream.outbox.put(pb.WatchRequest(create_request=request))
            _wait(lambda stream=stream: stream.responses, stream)

    def watch(self, request: pb.WatchRequest) -> None:
        """Send a watch request to both servers, and wait until they confirm a create or cancel request."""
        assert self.watches is not None
        cancels = request.HasField("cancel_request") and request.cancel_request.watch_id in self.watches[0].ids()
        if cancels:
            # Let the watcher catch up before canceling it, so that it receives the same events from both servers.
            self.settle()
        self.trace.append(("Watch", request))
        before = [len(stream.responses) for stream in self.watches]
        for stream in self.watches:
            stream.outbox.put(request)
        self.operations += 1
        if request.HasField("create_request"):
            self.watched = self.new_watcher = True

        def confirms(response: pb.WatchResponse) -> bool:
            if not cancels:
                return response.created
            canceled = response.canceled and not response.compact_revision
            return canceled and response.watch_id == request.cancel_request.watch_id

        # Search all new responses, because events and the cancellations of other watchers may come first.
        if cancels or request.HasField("create_request"):
            for stream, count in zip(self.watches, before, strict=True):
                _wait(lambda stream=stream, count=count: any(map(confirms, stream.responses[count:])), stream)

    def settle(self) -> None:
        """Wait until all watchers have caught up, and compare the events from both servers.

        Upstream's lagging watchers catch up together, so all are synced once a newly created one is. The event of a
        final write to the sentinel key then arrives after all earlier events of the stream. Quorate's watchers catch up
        one by one, and also lag while they read from the disk, so their events may follow the sentinel's.
        """
        if self.watches is None or not self.watched or self.corrupt:
            return
        upstream, quorate = self.watches
        if self.new_watcher:
            self.new_watcher = False
            self.call(KV + "Put", pb.PutRequest(key=SENTINEL))
            request = pb.WatchCreateRequest(key=SENTINEL, start_revision=self.state.revision, watch_id=SENTINEL_ID + 1)
            for stream in self.watches:
                stream.outbox.put(pb.WatchRequest(create_request=request))
                _wait(lambda stream=stream: self.state.revision in stream.sentinels(SENTINEL_ID + 1), stream)
                stream.outbox.put(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=SENTINEL_ID + 1)))
        self.call(KV + "Put", pb.PutRequest(key=SENTINEL))
        for stream in self.watches:
            _wait(lambda stream=stream: self.state.revision in stream.sentinels(SENTINEL_ID), stream)
        if not _becomes_true(lambda: upstream.summary() == quorate.summary()):
            self.report_difference(*_unequal(upstream.summary(), quorate.summary()))

    def end_watches(self) -> None:
        """Close the streams."""
        for stream in self.watches or ():
            stream.close()
        self.watches = None

    def grant_any(self, ttl: int) -> list[pb.LeaseGrantResponse]:
        """Grant a lease on each server, and let the server choose its ID."""
        request = pb.LeaseGrantRequest(TTL=ttl)
        self.trace.append((LEASE + "LeaseGrant", request))
        results = [side.calls[LEASE + "LeaseGrant"](request, timeout=15) for side in (self.upstream, self.quorate)]
        self.operations += 1
        if not all(a.ID > 0 and ttl == a.TTL and a.header.revision == self.state.revision for a in results):
            self.report_difference(*results)
        return results

    def renew(self, ids: list[int], trailing: bytes = b"") -> None:
        """Send keepalives and optional raw bytes to both servers, and compare the responses and the final status."""
        requests: list[object] = [pb.LeaseKeepAliveRequest(ID=i) for i in ids]
        if trailing:
            requests.append(trailing)
        self.trace.append(("LeaseKeepAlive", (ids, trailing)))
        results = []
        for side in (self.upstream, self.quorate):
            found: list[object] = []
            try:
                for r in side.keepalive(iter(requests), timeout=15):
                    found.append((r.ID, r.TTL, r.header.revision))
                found.append("OK")
            except grpc.RpcError as error:
                found.append(_status(error))
            results.append(found)
        self.operations += len(requests)
        if results[0] != results[1]:
            self.report_difference(results[0], results[1])

    def take_snapshot(self) -> None:
        """Stream a snapshot from each server, check its chunks and checksum, and compare the contents."""
        self.trace.append(("Snapshot", ""))
        contents = []
        for side in (self.upstream, self.quorate):
            parts = list(side.snapshot(pb.SnapshotRequest(), timeout=30))
            blob = b"".join(p.blob for p in parts[:-1])
            left = len(blob)
            for part in parts[:-1]:
                left -= len(part.blob)
                assert part.remaining_bytes == left
            assert parts[-1].remaining_bytes == 0
            assert parts[-1].blob == hashlib.sha256(blob).digest()
            assert all(len(p.blob) == 32768 for p in parts[:-2])
            contents.append(_content(blob))
        self.operations += 1
        for bucket in COMPARED_BUCKETS:
            upstream, quorate = (content[bucket] for content in contents)
            if upstream != quorate:
                both = set(upstream) & set(quorate)
                self.report_difference(
                    (bucket, sorted(set(upstream) - both)[:5]), (bucket, sorted(set(quorate) - both)[:5])
                )

    def end_stream(self, path: str, garbage: bytes) -> None:
        """Send a malformed message on a new stream of each server, and compare the final status."""
        self.trace.append((path, garbage))
        ends = []
        for side in (self.upstream, self.quorate):
            call = side.channel.stream_stream(path)
            try:
                results: object = list(call(iter([garbage]), timeout=5))
            except grpc.RpcError as error:
                results = _status(error)
            ends.append(results)
        self.operations += 1
        if ends[0] != ends[1]:
            self.report_difference(ends[0], ends[1])

    def fragments(self, values: int, prev: bool) -> None:
        """Watch a past revision that is too large for one message, and compare the fragments."""
        for number in range(values):
            self.call(KV + "Put", pb.PutRequest(key=b"big%d" % number, value=b"%d" % number * 700_000))
        self.call(KV + "DeleteRange", pb.DeleteRangeRequest(key=b"big0", range_end=b"big:"))
        create = pb.WatchCreateRequest(
            key=b"big0", range_end=b"big:", start_revision=self.state.revision, fragment=True, prev_kv=prev
        )
        request = pb.WatchRequest(create_request=create)
        self.trace.append(("Watch", request))

        def shape(side: Stubs) -> list[tuple[bool, int, int, int]]:
            stream = RecordedWatch(side.channel)
            stream.outbox.put(request)
            _wait(lambda: sum(len(r.events) for r in stream.responses) >= values, stream)
            stream.close()
            return [(r.fragment, r.watch_id, r.header.revision, len(r.events)) for r in stream.responses]

        # Upstream occasionally sends the events before the `created` response, and then does not fragment them
        # (sendLoop in v3rpc/watch.go). So run it three times, and use the run with the most responses.
        upstream, quorate = max((shape(self.upstream) for _ in range(3)), key=len), shape(self.quorate)
        self.operations += 1
        if upstream != quorate:
            self.report_difference(upstream, quorate)
        # Write a new revision and compact the history, to free the space that the large values use.
        self.call(KV + "Put", pb.PutRequest(key=b"start", value=b"1"))
        self.call(KV + "Compact", pb.CompactionRequest(revision=self.state.revision, physical=True))


def _unequal(upstream: dict[int, list[object]], quorate: dict[int, list[object]]) -> tuple[object, object]:
    """Find the first watcher that differs, and return each server's responses from the first difference onward."""
    for key in sorted(set(upstream) | set(quorate)):
        a, b = upstream.get(key, []), quorate.get(key, [])
        if a != b:
            same_until = next((i for i, (x, y) in enumerate(zip(a, b, strict=False)) if x != y), min(len(a), len(b)))
            return (key, same_until, a[same_until:]), (key, same_until, b[same_until:])
    raise AssertionError("nothing differs")


def _encode(request: object) -> bytes:
    return request if isinstance(request, bytes) else request.SerializeToString()


def short(thing: object, size: int = 250) -> str:
    """Return a message as one line of limited length."""
    text = " ".join(str(thing).split())
    return text if len(text) <= size else text[:size] + "..."


def _content(blob: bytes) -> dict[bytes, list[tuple[bytes, bytes]]]:
    """Open a snapshot as a bbolt database, check its consistency, and return its buckets."""
    with tempfile.NamedTemporaryFile() as file:
        file.write(blob)
        file.flush()
        db = Db.open(OsDisk(), file.name, NullLog(), read_only=True)
        try:
            assert list(db.check()) == []
            view = db.begin_read()
            found = {}
            for name in COMPARED_BUCKETS:
                tree = view.bucket(name)
                found[name] = [] if tree is None else tree.range(b"", None, 0)
            view.close()
            return found
        finally:
            db.close()


def _becomes_true(condition: Callable[[], object]) -> bool:
    deadline = time.monotonic() + 60
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.001)
    return True


def _wait(condition: Callable[[], object], stream: RecordedWatch) -> None:
    if not _becomes_true(condition):
        raise DifferenceError(f"no answer to a watch request: {stream.responses}")


def _outcome(future: grpc.Future) -> object:
    try:
        return future.result()
    except grpc.RpcError as error:
        return _status(error)


def _status(error: grpc.RpcError) -> tuple[str, str]:
    # Remove the reason why the message is malformed from the error, because only Quorate gives a specific one.
    text = re.sub("(failed to unmarshal the received message:).*", r"\1", error.details() or "")
    return error.code().name, text


def same(path: str, request: object, upstream: object, quorate: object) -> bool:
    """Return whether two outcomes of one request are equivalent for a client."""
    if isinstance(upstream, tuple) or isinstance(quorate, tuple):
        if path == KV + "Txn" and {upstream, quorate} <= CHECK_ERRORS:
            return upstream == quorate or _count_ops(_parsed(pb.TxnRequest, request)) > 1
        return upstream == quorate
    a, b = (
        type(upstream).FromString(upstream.SerializeToString()),
        type(quorate).FromString(quorate.SerializeToString()),
    )
    for message in (a, b):
        _clear_identity(message)
    if path == KV + "Range":
        return _same_range(_parsed(pb.RangeRequest, request), a, b)
    if path == KV + "Txn":
        return _same_txn(_parsed(pb.TxnRequest, request), a, b)
    if path == LEASE + "LeaseTimeToLive":
        # The remaining TTLs may differ, because the servers do not respond at the same instant.
        near = abs(a.TTL - b.TTL) <= 60
        a.TTL = b.TTL = 0
        a.keys.sort()
        b.keys.sort()
        return near and a == b
    if path == LEASE + "LeaseLeases":
        return sorted(x.ID for x in a.leases) == sorted(x.ID for x in b.leases)
    if path == MAINTENANCE + "Hash":
        # Compare only the headers. The hashes always differ, because they cover each member's own ID and URLs.
        return a.header == b.header
    if path == MAINTENANCE + "Status":
        # Go's protobuf puts one or two spaces between the fields of an alarm, depending on the binary's hash.
        return (a.header, [error.split() for error in a.errors], a.isLearner, bool(a.leader)) == (
            b.header,
            [error.split() for error in b.errors],
            b.isLearner,
            bool(b.leader),
        )
    if path.startswith(CLUSTER):
        return len(a.members) == len(b.members)
    return a == b


def _parsed(kind: type, request: object) -> object:
    return kind.FromString(request) if isinstance(request, bytes) else request


def _count_ops(txn: pb.TxnRequest) -> int:
    return sum(
        1 + (_count_ops(op.request_txn) if op.HasField("request_txn") else 0) for op in (*txn.success, *txn.failure)
    )


def _clear_identity(message: object) -> None:
    if message.HasField("header"):
        message.header.cluster_id = message.header.member_id = message.header.raft_term = 0


SORT_FIELD = {1: "version", 2: "create_revision", 3: "mod_revision", 4: "value"}


def _same_range(request: pb.RangeRequest, a: pb.RangeResponse, b: pb.RangeResponse) -> bool:
    """Compare two Range responses. Keys that have the same value in the sort field may be in any order."""
    if request.keys_only and request.sort_target != pb.RangeRequest.VALUE and not any(kv.lease for kv in a.kvs):
        for kv in b.kvs:
            kv.lease = 0
    if request.sort_target == 0:
        return a == b
    field = SORT_FIELD[request.sort_target]
    order = [[getattr(kv, field) for kv in m.kvs] for m in (a, b)]
    if request.keys_only and field == "value":
        order = [[len(m.kvs)] for m in (a, b)]
    head = (a.header, a.more, a.count) == (b.header, b.more, b.count)
    if request.limit > 0 and a.more:
        return head and order[0] == order[1]
    content = [sorted(kv.SerializeToString() for kv in m.kvs) for m in (a, b)]
    return head and order[0] == order[1] and content[0] == content[1]


def _same_txn(request: pb.TxnRequest, a: pb.TxnResponse, b: pb.TxnResponse) -> bool:
    if (a.header, a.succeeded, len(a.responses)) != (b.header, b.succeeded, len(b.responses)):
        return False
    branch = request.success if a.succeeded else request.failure
    for op, x, y in zip(branch, a.responses, b.responses, strict=True):
        kind = op.WhichOneof("request")
        if x.WhichOneof("response") != y.WhichOneof("response"):
            return False
        if kind == "request_range":
            good = _same_range(op.request_range, x.response_range, y.response_range)
        elif kind == "request_txn":
            good = _same_txn(op.request_txn, x.response_txn, y.response_txn)
        else:
            good = x == y
        if not good:
            return False
    return True
