"""Takes a full snapshot and uploads it.

The protocol does not say which revision a snapshot has, and its name needs that. So the snapshot passes through a
temporary file, where its last revision is looked up.
"""

from __future__ import annotations

import hashlib
from contextlib import ExitStack, closing
from typing import IO, Final

from quorate import errors
from quorate.base.snapshot_file import DIGEST_BYTES
from quorate.client.aio import Client
from quorate.client.errors import EtcdError, SnapshotError, public
from quorate.client.methods import SNAPSHOT
from quorate.errors import CorruptError, RpcError
from quorate.ops.backup import codec
from quorate.ops.backup.agent.threads import in_thread
from quorate.ops.backup.agent.writer import LocalCopy, Writer
from quorate.ops.backup.database import Database
from quorate.ops.backup.objects import Snapshot, history_cluster, now_us, snapshot_name
from quorate.ops.backup.store import CHUNK_BYTES
from quorate.proto import rpc_pb2 as pb

SPACE_FACTOR: Final = 2  # the snapshot and its compressed form exist together


async def take_snapshot(client: Client, writer: Writer, reason: str) -> tuple[Snapshot, int]:
    """Return the uploaded snapshot and its size before compression. Raises EtcdError, ArchiveError, OSError."""
    scratch, received = writer.scratch, writer.revision
    writer.copy = None
    status = await client.status()
    if status.header.cluster_id != history_cluster(writer.history):
        raise EtcdError(errors.UNAVAILABLE, f"{client.channel.endpoint} belongs to another cluster")
    await client.range(b"\0", count_only=True)  # the member has applied all that the agent has seen
    scratch.require(SPACE_FACTOR * status.dbSize)
    copy = writer.copy = LocalCopy(scratch) if writer.settings.recipients else None
    with ExitStack() as files:
        plain, packed, spare = [files.enter_context(scratch.file()) for _ in range(3)]
        time_us = await _download(client, plain)
        try:
            revision, size = await in_thread(_compress, plain, packed)
        except CorruptError as error:
            raise SnapshotError(f"the member sent a corrupt snapshot: {error.text}") from None
        if revision < received:
            raise EtcdError(errors.UNAVAILABLE, f"the member sent a snapshot of revision {revision}, which is too old")
        await in_thread(plain.close)
        stored, tail, suffix = await in_thread(writer.prepare, packed, spare)
        name = snapshot_name(writer.history, revision, time_us, reason, tail) + suffix
        await in_thread(writer.store.put, name, stored)
        stored_size = stored.seek(0, 2)
        await in_thread(spare.close)
        await writer.keep_copy(copy, name, packed)
    return Snapshot(revision, time_us, name, reason, writer.head.writer, stored_size), size


async def _download(client: Client, file: IO[bytes]) -> int:
    """Write a snapshot to a file. Return a time by which the member had chosen the state."""
    link, stream = await client.channel.stream(SNAPSHOT)
    time_us, blobs, size = 0, [], 0
    try:
        stream.send_last(pb.SnapshotRequest().SerializeToString())
        while (data := await stream.next()) is not None:
            time_us = time_us or now_us()
            blobs.append(SNAPSHOT.decode(data).blob)
            size += len(data)
            if size >= CHUNK_BYTES:
                await in_thread(file.writelines, blobs)
                blobs, size = [], 0
        await in_thread(file.writelines, blobs)
    except RpcError as error:
        client.channel.leave(link)
        raise public(error, False) from None
    finally:
        stream.cancel()
    return time_us


def _compress(plain: IO[bytes], packed: IO[bytes]) -> tuple[int, int]:
    """Compress a snapshot and check its checksum. Return its revision and its size."""
    size = left = plain.seek(0, 2) - DIGEST_BYTES
    digest = hashlib.sha256()
    plain.seek(0)
    with codec.zstd().ZstdFile(packed, "w") as target:
        while left > 0 and (chunk := plain.read(min(left, CHUNK_BYTES))):
            digest.update(chunk)
            target.write(chunk)
            left -= len(chunk)
        if plain.read() != digest.digest():
            raise CorruptError("snapshot", size, "SHA-256 checksum mismatch")
        target.write(digest.digest())
    with closing(Database(plain, "snapshot")) as database:
        return database.revision, size
