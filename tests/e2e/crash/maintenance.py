"""Maintenance that runs concurrently with the crash tests: compaction, defragmentation and snapshots."""

import hashlib

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.e2e.crash.writers import Client, Connect, Worker

MAINTENANCE_TIMEOUT_S = 30.0
"""The timeout of a maintenance call. Defragmentation and snapshots take longer as the database grows."""


class Operator(Worker):
    """Runs random maintenance operations. It never compacts beyond `checked`, the last verified revision."""

    def __init__(self, name: str, connect: Connect, seed: int, checked: int) -> None:
        super().__init__(name, connect, seed)
        self.checked = checked

    def is_transient(self, error: grpc.RpcError) -> bool:
        """Return whether an error is expected. A compaction may also fail if its revision is already compacted."""
        return super().is_transient(error) or "has been compacted" in error.details()

    def step(self, client: Client) -> None:
        """Run one random maintenance operation."""
        self.rng.choice((self.compact, self.defragment, self.save))(client)
        self.stopped.wait(self.rng.random())

    def compact(self, client: Client) -> None:
        """Compact to a revision shortly before the last verified revision."""
        revision = max(1, self.checked - self.rng.randrange(100))
        client.call(
            "KV/Compact",
            pb.CompactionRequest(revision=revision, physical=self.rng.random() < 0.5),
            MAINTENANCE_TIMEOUT_S,
        )

    def defragment(self, client: Client) -> None:
        """Defragment one member."""
        client.call("Maintenance/Defragment", pb.DefragmentRequest(), MAINTENANCE_TIMEOUT_S)

    def save(self, client: Client) -> None:
        """Fetch a snapshot, and check the digest at its end."""
        parts = [
            part.blob for part in client.stream("Maintenance/Snapshot", pb.SnapshotRequest(), MAINTENANCE_TIMEOUT_S)
        ]
        data = b"".join(parts)
        assert hashlib.sha256(data[:-32]).digest() == data[-32:], f"a snapshot of {len(data)} bytes is broken"
