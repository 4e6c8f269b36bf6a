"""Measures a client's latency while slow or stalled watchers receive a revision with 150 MB of events.

Each scenario is one row in the output of `make bench-attacks`. It starts a new member and deletes a prefix with 150
values of 1 MB. The watchers ("readers") watch the prefix with `prev_kv`, each on its own connection. Half of them start
before the delete. The others start afterwards, from the revision of the delete. Half of each group set `fragment`. The
row "readers-0" shows the cost of the delete alone.

The measurement starts when the delete is sent. The measuring client (the "probe") sends a get and a put every 20 ms,
without waiting for earlier responses, so a long stall counts for all the requests that it delays. The latency of a
watch event is the time from sending the put to receiving its event.
"""

import math
import multiprocessing
import os
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from multiprocessing.connection import Connection as Pipe

import grpc

from bench.settings import tuned
from quorate.proto import rpc_pb2 as pb
from quorate.wire import frames
from quorate.wire.headers import encode_fields
from tests.compat.differential.watch_clients import Connection, prefix_end, put
from tests.e2e.attacks.rig import LIMIT_S, MB, RawConnection, data, rpc_fields
from tests.support import rpc
from tests.support.oracle import KIND_NAMES, Member

PREFIX = b"job/"
VALUES, VALUE_BYTES = 150, 1_000_000
SLOW_BYTES_PER_S = 400_000
READ_EVERY_S = 0.1
PROBE_EVERY_S = 0.02
# How long to wait for the member to commit the test values to its database.
SETTLE_S = 1
GRACE_S = 10  # how long the probe waits for outstanding responses after its last request
# The member is killed above this memory use, because upstream etcd can need more than 150 MB for each watcher.
MAX_RSS_GB = 10

# Maps each table row's name to the number of watchers, and the bytes per second that each watcher reads.
ROWS = {
    "readers-0": (0, 0),
    **{f"slow-{count}": (count, SLOW_BYTES_PER_S) for count in (1, 8, 100)},
    **{f"stalled-{count}": (count, 0) for count in (1, 8, 100)},
}
HEADING = (
    "| readers of a 150 MB revision | server | get p99 (worst) ms | put p99 (worst) ms | watch event p99 (worst) ms "
    "| memory growth MB | readers still watching | read MB |\n|---|---|---|---|---|---|---|---|"
)


class Reader:
    """A watcher on a raw socket that discards what it reads.

    Its HTTP/2 flow-control windows are larger than all the events together, so only TCP slows the member down.
    """

    def __init__(self, port: int, fragment: bool) -> None:
        self.fragment = fragment
        settings = frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, 1 << 30)])
        self.raw = RawConnection(
            port, frames.PREFACE + settings + frames.window_update(0, 1 << 30), receive_buffer=1 << 17
        )
        self.wait_for(frames.SETTINGS)
        self.raw.send(frames.SETTINGS_ACK)

    def watch(self, start_revision: int) -> None:
        create = pb.WatchCreateRequest(
            key=PREFIX,
            range_end=prefix_end(PREFIX),
            start_revision=start_revision,
            prev_kv=True,
            fragment=self.fragment,
        )
        request = pb.WatchRequest(create_request=create).SerializeToString()
        fields = encode_fields(rpc_fields(b"/etcdserverpb.Watch/Watch"))
        self.raw.send(frames.header_frames(0, 1, fields) + data(1, request, end=False))

    def wait_for(self, frame_type: int) -> None:
        """Read until a frame of this type has begun to arrive."""
        at = 0
        while True:
            while len(self.raw.seen) < at + frames.HEAD_BYTES:
                assert self.raw.read(), "the member closed the connection"
            if self.raw.seen[at + 3] == frame_type:
                return
            at += frames.HEAD_BYTES + int.from_bytes(self.raw.seen[at : at + 3], "big")


def run_readers(port: int, count: int, bytes_per_s: int, parent: Pipe) -> None:
    """Run `count` watchers that each read `bytes_per_s`, until the parent process tells them to stop.

    Half of them start watching at once. The others start from the revision of the delete, which the parent sends later.
    """
    readers = [Reader(port, fragment=number % 4 in (0, 3)) for number in range(count)]
    for reader in readers[::2]:
        reader.watch(0)
        reader.wait_for(frames.DATA)
    parent.send("ready")
    revision = parent.recv()
    for reader in readers[1::2]:
        reader.watch(revision)
    for reader in readers:
        reader.raw.socket.setblocking(False)
    buffer, total, next_read = bytearray(int(bytes_per_s * READ_EVERY_S)), 0, time.monotonic()
    while not parent.poll(max(0, next_read - time.monotonic())):
        next_read += READ_EVERY_S
        for reader in readers if buffer else ():
            with suppress(OSError):  # nothing to read, or the member closed the connection
                total += reader.raw.socket.recv_into(buffer)
    parent.send(total)


@contextmanager
def reader_process(port: int, count: int, bytes_per_s: int) -> Iterator[Pipe]:
    """Start the watchers in a separate process, and wait until those that start before the delete are watching."""
    context = multiprocessing.get_context("spawn")
    pipe, child_pipe = context.Pipe()
    process = context.Process(target=run_readers, args=(port, count, bytes_per_s, child_pipe), daemon=True)
    process.start()
    child_pipe.close()
    try:
        assert pipe.poll(LIMIT_S), "the readers did not start"
        pipe.recv()
        yield pipe
    finally:
        process.kill()
        process.join()
        pipe.close()


class Probe:
    """A client that gets, puts and watches one small key on one connection."""

    KEY = b"probe/key"

    def __init__(self, endpoint: str) -> None:
        self.sent_at: list[float] = []
        self.latencies_s: dict[str, list[float]] = {"get": [], "put": [], "event": []}
        # Keep a reference to each call, because grpcio cancels calls that are garbage-collected.
        self._calls: list[grpc.Future] = []
        self._connection = Connection(endpoint)
        self._connection.write([put(self.KEY)])
        self._stream = self._connection.watch(self.KEY, timeout=None)
        self._thread = threading.Thread(target=self._read_events)
        self._thread.start()

    def send(self) -> None:
        """Send one get and one put. The get reads a prefix, because single-key reads may take a special code path."""
        number = len(self.sent_at)
        self.sent_at.append(time.monotonic())
        for name, method, request in (
            ("get", "KV/Range", pb.RangeRequest(key=self.KEY, range_end=prefix_end(self.KEY))),
            ("put", "KV/Put", pb.PutRequest(key=self.KEY, value=b"%d" % number)),
        ):
            self._calls.append(rpc.unary(self._connection.channel, method).future(request))
            self._calls[-1].add_done_callback(partial(self._on_response, name, number))

    def _on_response(self, name: str, number: int, call: grpc.Future) -> None:
        if call.code() == grpc.StatusCode.OK:
            self.latencies_s[name].append(time.monotonic() - self.sent_at[number])

    def _read_events(self) -> None:
        with suppress(grpc.RpcError):
            while True:
                for event in self._stream.read().events:
                    self.latencies_s["event"].append(time.monotonic() - self.sent_at[int(event.kv.value)])

    def is_waiting(self) -> bool:
        return any(len(latencies) < len(self.sent_at) for latencies in self.latencies_s.values())

    def cell(self, name: str) -> str:
        """Return the p99 and maximum latency as text. Failed or unanswered requests count as infinitely slow."""
        ordered = sorted(1000 * latency for latency in self.latencies_s[name])
        missing = len(self.sent_at) - len(ordered)
        ordered += [math.inf] * missing
        worst = f"{missing} of {len(ordered)} failed or unanswered" if missing else f"{ordered[-1]:.0f}"
        return f"{ordered[int(0.99 * len(ordered))]:.1f} ({worst})"

    def close(self) -> None:
        self._connection.close()
        self._thread.join()


class MemoryGuard:
    """Records a member's peak RSS during a with block, and kills the member above MAX_RSS_GB."""

    def __init__(self, member: Member) -> None:
        self._member = member
        self.base = self.peak = member.rss_bytes()
        self.killed = False
        self._done = threading.Event()
        self._thread = threading.Thread(target=self._sample)

    def __enter__(self) -> MemoryGuard:
        self._thread.start()
        return self

    def _sample(self) -> None:
        while not self.killed and not self._done.wait(0.02):
            self.peak = max(self.peak, self._member.rss_bytes())
            if self.peak > MAX_RSS_GB * 1024 * MB:
                self.killed = True
                self._member.kill()

    def __exit__(self, *_: object) -> None:
        self._done.set()
        self._thread.join()


def count_readers(member: Member) -> str:
    """Return how many slow readers still have a watch on the member, which may have refused or disconnected some."""
    try:
        # Do not count the watch of the client that measures latency.
        return str(member.watchers() - 1)
    except OSError:
        return "unknown"


def measure(member: Member, count: int, bytes_per_s: int, seconds: float) -> list[str]:
    """Run one benchmark scenario on an empty member, and return its results as table cells."""
    with Connection(member.endpoint) as writer:
        for number in range(VALUES):
            writer.write([put(b"%s%03d" % (PREFIX, number), b"v" * VALUE_BYTES)])
        # Flush the test values to disk now, so that writing them does not add to the measured latency.
        os.sync()
        time.sleep(SETTLE_S)
        with (
            closing(Probe(member.endpoint)) as probe,
            reader_process(member.client_port, count, bytes_per_s) as readers,
            MemoryGuard(member) as memory,
        ):
            request = pb.DeleteRangeRequest(key=PREFIX, range_end=prefix_end(PREFIX))
            deletion = rpc.unary(writer.channel, "KV/DeleteRange").future(request)
            began, revision = time.monotonic(), 0
            while time.monotonic() < began + seconds and not memory.killed:
                probe.send()
                if not revision and deletion.done() and not deletion.exception():
                    revision = deletion.result().header.revision
                    readers.send(revision)
                time.sleep(max(0, began + len(probe.sent_at) * PROBE_EVERY_S - time.monotonic()))
            while probe.is_waiting() and time.monotonic() < began + seconds + GRACE_S and not memory.killed:
                time.sleep(PROBE_EVERY_S)
            latencies, watching = [probe.cell(name) for name in probe.latencies_s], count_readers(member)
            growth = f"{(memory.peak - memory.base) / MB:.0f}"
            if memory.killed:
                return ["-", "-", "-", f"{growth}, stopped because RSS passed {MAX_RSS_GB} GB", "-", "-"]
            if not revision:
                return [*latencies, growth, "the delete failed or was not answered", "-"]
            readers.send("stop")
            return [*latencies, growth, watching, f"{readers.recv() / 1e6:.0f}"]


def print_table(rows: list[str], kinds: list[str], seconds: float) -> None:
    print(HEADING)
    for row in rows:
        count, bytes_per_s = ROWS[row]
        label = f"{count} at {bytes_per_s / 1e6} MB/s" if bytes_per_s else f"{count} stalled" if count else "none"
        for kind in kinds:
            with closing(tuned(Member(kind))) as member:
                cells = [label, KIND_NAMES[kind], *measure(member.start(), count, bytes_per_s, seconds)]
                print("|", " | ".join(cells), "|", flush=True)
