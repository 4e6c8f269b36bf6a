"""Simulated maintenance clients: Defragment, HashKV, Snapshot, Alarm and Status."""

import hashlib

from quorate.base.units import MILLISECOND, SECOND
from quorate.proto.rpc_pb2 import (
    AlarmRequest,
    AlarmType,
    DefragmentRequest,
    HashKVRequest,
    HashKVResponse,
    SnapshotRequest,
    SnapshotResponse,
    StatusRequest,
)
from quorate.sim.clients import Client, Script

_SNAPSHOT_NS = 10 * SECOND


def admin_script(client: Client) -> Script:
    """Run random maintenance operations."""
    rng, world = client.rng, client.world
    while world.active and world.plan.admin:
        yield int(rng.uniform(0.1, 2.0) * SECOND)
        name = rng.choice(world.plan.admin)
        if name == "defrag":
            yield client.call(DefragmentRequest())
        elif name == "status":
            yield client.call(StatusRequest())
        elif name == "hash":
            yield from hash_script(client)
        elif name == "snapshot":
            yield from _save(client)
        else:
            yield from _alarm(client)


def hash_script(client: Client) -> Script:
    """Request HashKV from several members and compare hashes of the same revision."""
    history = client.world.history
    rev = max(1, client.seen_rev - client.rng.randrange(10))
    for node in list(client.world.nodes.values()):
        if client.rng.random() < 0.5 or not node.alive:
            continue
        op = client.call(HashKVRequest(revision=client.rng.choice((0, rev))), node)
        yield op
        if isinstance(op.response, HashKVResponse):
            at, found = (op.response.hash_revision, op.response.compact_revision), op.response.hash
            known, other = history.hashes.setdefault(at, (found, node.name))
            if known != found:
                history.problems.append(
                    f"HashKV at {at[0]} (compacted {at[1]}): {node.name} returned {found}, {other} returned {known}"
                )


def _save(client: Client) -> Script:
    """Download one member's snapshot and verify its checksum. An incomplete download is discarded."""
    world = client.world
    node = client.node()
    blobs: list[bytes] = []
    rpc = client.rpc(b"/etcdserverpb.Maintenance/Snapshot")
    rpc.on_message = lambda raw: blobs.append(SnapshotResponse.FromString(raw).blob)
    rpc.start(node, SnapshotRequest().SerializeToString(), _SNAPSHOT_NS)
    while not rpc.done:
        yield 20 * MILLISECOND
        rpc.take()
    if rpc.error is not None or not blobs:
        return
    database = b"".join(blobs[:-1])
    if hashlib.sha256(database).digest() != blobs[-1]:
        world.history.problems.append(f"snapshot of {node.name}: SHA-256 checksum mismatch")
    if len(world.history.snapshots) < 3:
        world.history.snapshots.append((node.name, database))


def _alarm(client: Client) -> Script:
    member_id = client.node().member_id
    for action in (AlarmRequest.ACTIVATE, AlarmRequest.DEACTIVATE):
        yield client.call(AlarmRequest(action=action, memberID=member_id, alarm=AlarmType.NOSPACE))
        yield client.rng.randrange(50, 500) * MILLISECOND
