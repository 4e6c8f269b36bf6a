"""A simulated member that runs the production code with virtual time and a simulated disk."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from functools import partial
from heapq import heappop, heappush

import pytest

from quorate.errors import RpcError
from quorate.interfaces import Completion, Disk, Log, Loop, NullLog, Timer
from quorate.mvcc import store
from quorate.proto.rpc_pb2 import (
    DeleteRangeRequest,
    LeaseGrantRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    TxnRequest,
)
from quorate.server.boot.bootstrap import Bootstrap, BootstrapOptions
from quorate.server.core import Server
from quorate.server.kv.txn import is_read_only
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import DELETE_RANGE, PUT, TXN
from tests.support.fakes.disk import SimDisk

interpreted_only = pytest.mark.skipif(
    not str(store.__file__).endswith(".py"), reason="it counts calls of methods, which compiled classes do not permit"
)

MS = 1_000_000
SECOND = 1_000_000_000


class FakeTimer(Timer):
    def __init__(self, call: Callable[[], None]) -> None:
        self.call: Callable[[], None] | None = call

    def cancel(self) -> None:
        self.call = None


class FakeLoop(Loop):
    """An event loop with virtual time. Each storage thread job takes `work_ns`, and `fatal` stops the loop."""

    def __init__(self, seed: int = 0, work_ns: int = MS) -> None:
        super().__init__()
        self.now_ns = 1_000 * SECOND
        self.work_ns = work_ns
        self.rng = random.Random(seed)
        self.ready: deque[Callable[[], None]] = deque()
        self.timers: list[tuple[int, int, FakeTimer]] = []
        self.jobs: deque[tuple[Callable[[], object], Callable[[object, BaseException | None], None]]] = deque()
        self.number = 0
        self.dead: BaseException | None = None

    def monotonic_ns(self) -> int:
        return self.now_ns

    def time_ns(self) -> int:
        return 1_700_000_000 * SECOND + self.now_ns

    def soon(self, call: Callable[[], None]) -> None:
        self.ready.append(call)

    def later(self, delay_ns: int, call: Callable[[], None]) -> Timer:
        timer = FakeTimer(call)
        self.number += 1
        heappush(self.timers, (self.now_ns + delay_ns, self.number, timer))
        return timer

    def work(self, job: Callable[[], object], done: Callable[[object, BaseException | None], None]) -> None:
        self.jobs.append((job, done))
        if len(self.jobs) == 1:
            self.later(self.work_ns, self._finish_job)

    def _finish_job(self) -> None:
        job, done = self.jobs[0]
        result: object = None
        error: BaseException | None = None
        try:
            result = job()
        except Exception as raised:
            error = raised
        self.jobs.popleft()
        if self.jobs:
            self.later(self.work_ns, self._finish_job)
        done(result, error)

    def random_bits(self, bits: int) -> int:
        return self.rng.getrandbits(bits)

    def fatal(self, error: BaseException) -> None:
        self.dead = error

    # -- methods with which tests run the loop

    def settle(self) -> None:
        """Run all ready callbacks without advancing the clock."""
        for _ in range(100_000):
            if not self.ready or self.dead is not None:
                return
            self.ready.popleft()()
        raise AssertionError("the loop never becomes idle")

    def step(self) -> bool:
        """Run one ready callback or, if there is none, advance to the next timer."""
        if self.dead is not None:
            return False
        if self.ready:
            self.ready.popleft()()
            return True
        if not self.timers:
            return False
        at, _, timer = heappop(self.timers)
        self.now_ns = max(self.now_ns, at)
        if timer.call is not None:
            timer.call()
        return True

    def advance(self, duration_ns: int) -> None:
        """Advance the virtual clock, and run all callbacks and timers that become due."""
        end = self.now_ns + duration_ns
        while self.dead is None and (self.ready or (self.timers and self.timers[0][0] <= end)):
            self.step()
        self.now_ns = max(self.now_ns, end)

    def run_until(self, condition: Callable[[], bool], limit_ns: int = 60 * SECOND) -> None:
        end = self.now_ns + limit_ns
        while not condition():
            assert self.dead is None, self.dead
            assert self.now_ns < end, "timed out waiting for the condition"
            assert self.step(), "the condition is false, and no callbacks or timers are left"


class Answer(Completion):
    """Records the response or error of a request."""

    def __init__(self) -> None:
        self.response: bytes | None = None
        self.error: RpcError | None = None

    def complete(self, response: bytes) -> None:
        assert not self.done, "answered twice"
        self.response = response

    def fail(self, error: RpcError) -> None:
        assert not self.done, "answered twice"
        self.error = error

    @property
    def done(self) -> bool:
        return self.response is not None or self.error is not None


def new_disk(seed: int = 0) -> SimDisk:
    """Return a simulated disk on which the data directory already exists and is fsynced."""
    disk = SimDisk(seed)
    disk.make_dirs("d/member/snap")
    for path in ("", "d", "d/member"):
        disk.sync_dir(path)
    return disk


class Node:
    """A single-member cluster on a simulated disk. To restart it, create another `Node` with the same disk."""

    def __init__(
        self,
        disk: Disk | None = None,
        config: ServerConfig | None = None,
        loop: FakeLoop | None = None,
        log: Log | None = None,
        replay_old_database: bool = False,
    ) -> None:
        self.disk = new_disk() if disk is None else disk
        self.config = ServerConfig() if config is None else config
        self.config.name = "m1"
        self.config.client_urls = ["http://127.0.0.1:2379"]
        self.config.data_dir = "d"
        self.loop = FakeLoop() if loop is None else loop
        self.log = NullLog() if log is None else log
        options = BootstrapOptions(
            initial_cluster={"m1": ["http://127.0.0.1:2380"]}, peer_urls=["http://127.0.0.1:2380"]
        )
        options.replay_old_database = replay_old_database
        self.components = Bootstrap(self.loop, self.disk, self.log, self.config, options).run()
        self.server = Server(self.components)

    def start(self) -> Node:
        self.server.start()
        self.loop.run_until(lambda: self.server.members.published)
        return self

    def stop(self) -> None:
        stopped: list[bool] = []
        self.server.stop(lambda: stopped.append(True))
        self.loop.run_until(lambda: bool(stopped))

    # -- requests that run the loop until the response arrives

    def call(self, method: Callable[[object, bytes, Completion], None], request: object) -> bytes:
        answer = Answer()
        method(request, request.SerializeToString(), answer)  # type: ignore[attr-defined]
        self.loop.run_until(lambda: answer.done)
        if answer.error is not None:
            raise answer.error.with_traceback(None)
        assert answer.response is not None
        return answer.response

    def submit(self, kind: int, request: object) -> bytes:
        return self.call(partial(self.server.proposer.submit, kind), request)

    def put(self, key: bytes, value: bytes, **fields: object) -> bytes:
        return self.submit(PUT, PutRequest(key=key, value=value, **fields))  # type: ignore[arg-type]

    def delete(self, key: bytes, end: bytes = b"") -> bytes:
        return self.submit(DELETE_RANGE, DeleteRangeRequest(key=key, range_end=end))

    def txn(self, request: TxnRequest) -> bytes:
        return self.read_txn(request) if is_read_only(request) else self.submit(TXN, request)

    def read_txn(self, request: TxnRequest) -> bytes:
        answer = Answer()
        self.server.reads.txn(request, answer)
        self.loop.run_until(lambda: answer.done)
        if answer.error is not None:
            raise answer.error.with_traceback(None)
        assert answer.response is not None
        return answer.response

    def grant(self, lease_id: int, ttl_s: int) -> bytes:
        return self.call(self.server.leasing.grant, LeaseGrantRequest(ID=lease_id, TTL=ttl_s))  # type: ignore[arg-type]

    def range(self, key: bytes, end: bytes = b"", **fields: object) -> RangeResponse:
        answer = Answer()
        self.server.reads.range(RangeRequest(key=key, range_end=end, **fields), answer)  # type: ignore[arg-type]
        self.loop.run_until(lambda: answer.done)
        if answer.error is not None:
            raise answer.error.with_traceback(None)
        assert answer.response is not None
        return RangeResponse.FromString(answer.response)

    def get(self, key: bytes) -> bytes | None:
        kvs = self.range(key).kvs
        return kvs[0].value if kvs else None
