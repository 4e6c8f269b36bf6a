"""Clients that write through all members concurrently and record the responses."""

from __future__ import annotations

import random
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.e2e.crash.history import NOTHING, Read, Record, Write
from tests.support import rpc

WRITERS = 6
KEYS_PER_WRITER = 40
ANSWER_S = 2.0
PASSING = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)
# Clients also reach a learner, which refuses most requests until it has applied its promotion.
PASSING_TEXTS = ("raft: stopped", "etcdserver: rpc not supported for learner")


def passing(error: grpc.RpcError) -> bool:
    """Tell what members say, or gRPC for them, while they come and go; any other refusal is a fault."""
    return error.code() in PASSING or error.details() in PASSING_TEXTS


class Client(rpc.Client):
    """One member's services; nothing is repeated."""

    def __init__(self, endpoint: str) -> None:
        options = [
            ("grpc.enable_retries", 0),
            ("grpc.initial_reconnect_backoff_ms", 50),
            ("grpc.max_reconnect_backoff_ms", 200),
            ("grpc.use_local_subchannel_pool", 1),
        ]
        super().__init__(endpoint, options)

    def call(self, method: str, request: Any, timeout: float = ANSWER_S, **how: Any) -> Any:
        return super().call(method, request, timeout, **how)

    def stream(self, method: str, request: Any, timeout: float) -> Any:
        """Call a method whose response is a stream; so is the request if it is an iterator."""
        kind = self.channel.stream_stream if isinstance(request, Iterator) else self.channel.unary_stream
        return kind(*rpc.parts(method))(request, timeout=timeout)


class Worker(threading.Thread):
    """Does one thing after the other, `limit` times or until it is told to end.

    It stays at one member, and turns to any after each failure.
    """

    def __init__(self, name: str, endpoints: Callable[[], list[str]], seed: int, limit: int = sys.maxsize) -> None:
        super().__init__(daemon=True, name=name)
        self.endpoints = endpoints
        self.rng = random.Random(seed)
        self.limit = limit
        self.count = 0
        self.ended = threading.Event()
        self.failed: Exception | None = None

    def run(self) -> None:
        """Work; only what members say while they come and go is passed over."""
        try:
            while self._goes_on():
                try:
                    with Client(self.rng.choice(self.endpoints())) as client:
                        while self._goes_on():
                            self.count += 1
                            self.step(client)
                except grpc.RpcError as error:
                    if not self.passing(error):
                        raise
                    time.sleep(0.02)
        except Exception as error:
            self.failed = error

    def _goes_on(self) -> bool:
        return self.count < self.limit and not self.ended.is_set()

    def passing(self, error: grpc.RpcError) -> bool:
        """Tell whether a failure is nobody's fault."""
        return passing(error)

    def step(self, client: Client) -> None:
        """Do one thing."""
        raise NotImplementedError


class Writer(Worker):
    """Writes and reads keys of its own, and notes what it is told.

    Its name is unique; what stands before the dash is the prefix of its keys, which are nobody else's meanwhile.
    """

    def __init__(
        self, name: str, endpoints: Callable[[], list[str]], record: Record, seed: int, limit: int = sys.maxsize
    ) -> None:
        super().__init__(name, endpoints, seed, limit)
        self.record = record

    def step(self, client: Client) -> None:
        """Write or read one key, or two, or grant a lease; now and then take a breath, so that members can keep up."""
        if self.rng.random() < 0.05:
            self.ended.wait(0.1)
        key = b"%s/%d" % (self.name.split("-")[0].encode(), self.rng.randrange(KEYS_PER_WRITER))
        kind = self.rng.random()
        if kind < 0.6:
            self.put(client, (key,))
        elif kind < 0.75:
            self.put(client, (key, key + b"/second"))
        elif kind < 0.85:
            self.delete(client, key)
        elif kind < 0.95:
            self.get(client, key)
        else:
            self.put(client, (key,), self.grant(client))

    def _write(self, keys: tuple[bytes, ...], tag: bytes, size: int, lease: int) -> Write:
        write = Write(keys, tag, size, lease, self.record.revision)
        self.record.writes.append(write)
        return write

    def put(self, client: Client, keys: tuple[bytes, ...], lease: int = 0) -> None:
        """Put one value to all keys, in one transaction."""
        tag = f"{self.name}-{self.count}".encode()
        write = self._write(keys, tag, self.rng.choice((0, 10, 300, 5000)), lease)
        puts = [pb.PutRequest(key=key, value=write.value, lease=lease) for key in keys]
        if len(puts) == 1:
            answer = client.call("KV/Put", puts[0])
        else:
            answer = client.call("KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
        write.revision = answer.header.revision
        self.record.know(write.revision)

    def delete(self, client: Client, key: bytes) -> None:
        """Delete a key, which may not be there."""
        write = self._write((key,), b"", 0, 0)
        answer = client.call("KV/DeleteRange", pb.DeleteRangeRequest(key=key))
        if answer.deleted:
            write.revision = answer.header.revision
            self.record.know(write.revision)
        else:
            write.revision = NOTHING

    def get(self, client: Client, key: bytes) -> None:
        """Read a key, linearizably."""
        floor = self.record.revision
        answer = client.call("KV/Range", pb.RangeRequest(key=key))
        found = answer.kvs[0] if answer.kvs else None
        self.record.reads.append(Read(answer.header.revision, floor, key, found))

    def grant(self, client: Client) -> int:
        """Grant a lease that outlives the run."""
        lease = self.rng.randrange(1, 2**62)
        client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=100_000))
        self.record.leases.append(lease)
        return lease


class Load:
    """Threads that work for the length of a with block; what made one of them fail is raised at its end."""

    def __init__(self, workers: Sequence[Worker]) -> None:
        self.workers = workers

    def __enter__(self) -> Load:
        for worker in self.workers:
            worker.start()
        return self

    def __exit__(self, *_: object) -> None:
        for worker in self.workers:
            worker.ended.set()
        for worker in self.workers:
            worker.join(60)
            assert not worker.is_alive(), f"{worker.name} hangs"
            if worker.failed is not None:
                raise worker.failed
