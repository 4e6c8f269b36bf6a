"""Clients that write through all members concurrently and record the responses."""

import random
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.e2e.crash.history import NOTHING_DELETED, Read, Record, Write
from tests.support import rpc

RESPONSE_TIMEOUT_S = 2.0
TRANSIENT_CODES = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED)
# Error messages that are expected during a crash test. Clients may connect to a member that is stopping, or to a
# learner, which rejects most requests until it is promoted.
TRANSIENT_TEXTS = ("raft: stopped", "etcdserver: rpc not supported for learner")


def is_transient(error: grpc.RpcError) -> bool:
    """Return whether an error is expected while members stop and start. Any other error fails the test."""
    return error.code() in TRANSIENT_CODES or error.details() in TRANSIENT_TEXTS


class Client(rpc.Client):
    """A gRPC client of one member, without retries. With a password, its first unary call authenticates as root."""

    def __init__(self, endpoint: str, tls: grpc.ChannelCredentials | None = None, password: str = "") -> None:
        options = [
            rpc.UNLIMITED_RESPONSE_SIZE,
            ("grpc.enable_retries", 0),
            ("grpc.initial_reconnect_backoff_ms", 50),
            ("grpc.max_reconnect_backoff_ms", 200),
            ("grpc.use_local_subchannel_pool", 1),
        ]
        self.channel = grpc.secure_channel(endpoint, tls, options) if tls else grpc.insecure_channel(endpoint, options)
        self._password = password
        self._metadata: list[tuple[str, str]] = []

    def call(self, method: str, request: Any, timeout: float = RESPONSE_TIMEOUT_S, **options: Any) -> Any:
        if self._password and not self._metadata:
            login = pb.AuthenticateRequest(name="root", password=self._password)
            self._metadata = [("token", super().call("Auth/Authenticate", login, timeout).token)]
        return super().call(method, request, timeout, metadata=self._metadata, **options)

    def stream(self, method: str, request: Any, timeout: float) -> Any:
        """Call a server-streaming method, or a bidirectional method if `request` is an iterator."""
        kind = self.channel.stream_stream if isinstance(request, Iterator) else self.channel.unary_stream
        return kind(*rpc.parts(method))(request, timeout=timeout)


Connect = Callable[[random.Random], Client]
"""Returns a client of a random member."""


class Worker(threading.Thread):
    """A thread that calls `step` `limit` times, or until it is stopped.

    After each failure, it connects to a random member.
    """

    retry_s = 0.02

    def __init__(self, name: str, connect: Connect, seed: int, limit: int = sys.maxsize) -> None:
        super().__init__(daemon=True, name=name)
        self.connect = connect
        self.rng = random.Random(seed)
        self.limit = limit
        self.count = 0
        self.stopped = threading.Event()
        self.failed: Exception | None = None

    def run(self) -> None:
        """Run the steps. Ignore transient errors, and store any other error in `failed`."""
        try:
            while self._should_continue():
                try:
                    with self.connect(self.rng) as client:
                        while self._should_continue():
                            self.count += 1
                            self.step(client)
                except grpc.RpcError as error:
                    if not self.is_transient(error):
                        raise
                    time.sleep(self.retry_s)
        except Exception as error:
            self.failed = error

    def _should_continue(self) -> bool:
        return self.count < self.limit and not self.stopped.is_set()

    def is_transient(self, error: grpc.RpcError) -> bool:
        """Return whether an error is expected during a disturbance."""
        return is_transient(error)

    def step(self, client: Client) -> None:
        """Perform one operation. Subclasses implement this."""
        raise NotImplementedError


class Writer(Worker):
    """A client thread that writes and reads its own keys, and records the responses.

    Each writer has a unique name. The part of the name before the dash is the writer's key prefix, which no concurrent
    writer uses.
    """

    keys = 40

    def __init__(self, name: str, connect: Connect, record: Record, seed: int, limit: int = sys.maxsize) -> None:
        super().__init__(name, connect, seed, limit)
        self.record = record

    def step(self, client: Client) -> None:
        """Send a random put, transaction, delete, read or lease grant. Pause sometimes, so that members keep up."""
        if self.rng.random() < 0.05:
            self.stopped.wait(0.1)
        key = b"%s/%d" % (self.name.split("-")[0].encode(), self.rng.randrange(self.keys))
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

    def value_size(self, copies: int) -> int:
        """Return the size of the next value, which is put to `copies` keys."""
        return self.rng.choice((0, 10, 300, 5000))

    def _write(self, keys: tuple[bytes, ...], tag: bytes, size: int, lease: int) -> Write:
        write = Write(keys, tag, size, lease, self.record.revision)
        self.record.writes.append(write)
        return write

    def put(self, client: Client, keys: tuple[bytes, ...], lease: int = 0) -> None:
        """Put one value to all keys, in one transaction."""
        tag = f"{self.name}-{self.count}".encode()
        write = self._write(keys, tag, self.value_size(len(keys)), lease)
        puts = [pb.PutRequest(key=key, value=write.value, lease=lease) for key in keys]
        if len(puts) == 1:
            response = client.call("KV/Put", puts[0])
        else:
            response = client.call("KV/Txn", pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
        write.revision = response.header.revision
        self.record.note_revision(write.revision)

    def delete(self, client: Client, key: bytes) -> None:
        """Delete a key, which may not exist."""
        write = self._write((key,), b"", 0, 0)
        response = client.call("KV/DeleteRange", pb.DeleteRangeRequest(key=key))
        if response.deleted:
            write.revision = response.header.revision
            self.record.note_revision(write.revision)
        else:
            write.revision = NOTHING_DELETED

    def get(self, client: Client, key: bytes) -> None:
        """Read a key, linearizably."""
        floor = self.record.revision
        response = client.call("KV/Range", pb.RangeRequest(key=key))
        found = response.kvs[0] if response.kvs else None
        self.record.reads.append(Read(response.header.revision, floor, key, found))

    def grant(self, client: Client) -> int:
        """Grant a lease whose TTL is so long that it does not expire during the crash test."""
        lease = self.rng.randrange(1, 2**62)
        client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=100_000))
        self.record.leases.append(lease)
        return lease


class Load:
    """Runs workers for the duration of a `with` block, and raises a worker's exception at the end."""

    def __init__(self, workers: Sequence[Worker]) -> None:
        self.workers = workers

    def __enter__(self) -> Load:
        for worker in self.workers:
            worker.start()
        return self

    def __exit__(self, *_: object) -> None:
        for worker in self.workers:
            worker.stopped.set()
        for worker in self.workers:
            worker.join(60)
            assert not worker.is_alive(), f"{worker.name} hangs"
            if worker.failed is not None:
                raise worker.failed
