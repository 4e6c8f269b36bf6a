"""Maintenance that runs concurrently with the crash tests: compaction, defragmentation and snapshots."""

from __future__ import annotations

import hashlib
from collections.abc import Callable

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.e2e.crash.writers import Client, Worker

TOOL_S = 30.0
"""Defragmentation and snapshots take as long as the database is large."""


class Operator(Worker):
    """Runs one tool after the other at any member; what was not `checked` yet is never compacted."""

    def __init__(self, name: str, endpoints: Callable[[], list[str]], seed: int, checked: int) -> None:
        super().__init__(name, endpoints, seed)
        self.checked = checked

    def passing(self, error: grpc.RpcError) -> bool:
        """Pass over refused compactions, too: an earlier one may have gone further."""
        return super().passing(error) or "has been compacted" in error.details()

    def step(self, client: Client) -> None:
        """Run one tool."""
        self.rng.choice((self.compact, self.defragment, self.save))(client)
        self.ended.wait(self.rng.random())

    def compact(self, client: Client) -> None:
        """Compact somewhere near what was checked last."""
        revision = max(1, self.checked - self.rng.randrange(100))
        client.call("KV/Compact", pb.CompactionRequest(revision=revision, physical=self.rng.random() < 0.5), TOOL_S)

    def defragment(self, client: Client) -> None:
        """Defragment one member."""
        client.call("Maintenance/Defragment", pb.DefragmentRequest(), TOOL_S)

    def save(self, client: Client) -> None:
        """Fetch a snapshot, and check the digest at its end."""
        parts = [part.blob for part in client.stream("Maintenance/Snapshot", pb.SnapshotRequest(), TOOL_S)]
        data = b"".join(parts)
        assert hashlib.sha256(data[:-32]).digest() == data[-32:], f"a snapshot of {len(data)} bytes is broken"
