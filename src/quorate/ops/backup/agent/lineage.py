"""Decides whether a cluster is the one that a history belongs to.

The cluster ID is not enough. It derives from the peer URLs and the token, so a cluster that was restored, or started
again with an empty disk, often has the old one. Three more things must hold:

- A Raft entry raises the revision by at most one. So the cluster's Raft index must have grown at least as much as its
  revision since the head was written. A restore resets the index.
- Unless it is compacted, the last archived revision must have the same changes on the cluster. The head has only 32
  bits of their hash, the witness, because it is not encrypted.
- If both the head and the member have a history ID (`server.history`), it must be the same.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import aclosing
from dataclasses import dataclass
from typing import Final

from quorate import errors
from quorate.client.aio import Client
from quorate.client.errors import CompactedError, EtcdError
from quorate.ops.backup.agent.feed import Feed, first_revision
from quorate.ops.backup.agent.settings import AgentSettings
from quorate.ops.backup.agent.threads import in_thread
from quorate.ops.backup.catalog import history_names, is_written, read_tip
from quorate.ops.backup.errors import RefusedError
from quorate.ops.backup.objects import (
    history_cluster,
    history_name,
    history_number,
    snapshot_named,
)
from quorate.ops.backup.records import Head
from quorate.ops.backup.store import Store
from quorate.ops.probe.history import ask_history
from quorate.server.history.evidence import UNRECORDED

WITNESS_TIMEOUT_S: Final = 300.0
_NO_KEY: Final = b"\0"


@dataclass(frozen=True)
class Position:
    """Where a cluster is. `index` was read after `revision`."""

    cluster_id: int
    revision: int
    term: int
    index: int
    history_id: str  # "" if unknown


async def position_of(client: Client) -> Position:
    """Return the cluster's position, from a member that has quorum. Raises EtcdError."""
    header = (await client.range(_NO_KEY, count_only=True)).header
    history = await ask_history(client)
    status = await client.status()
    if status.header.member_id != header.member_id:
        raise EtcdError(errors.UNAVAILABLE, "the connection moved to another member")
    return Position(header.cluster_id, header.revision, status.raftTerm, status.raftIndex, history.id)


async def is_compacted(client: Client, revision: int) -> bool:
    """Return whether the compact revision is above a revision. Raises EtcdError."""
    try:
        await client.range(_NO_KEY, count_only=True, revision=max(revision, 1))
    except CompactedError:
        return True
    return False


def witness_of(history: str, events: bytes) -> str:
    """Return the witness of one revision's events."""
    digest = hashlib.sha256(history.encode())
    digest.update(events)
    return digest.hexdigest()[:8]


async def read_witness(client: Client, history: str, revision: int) -> str:
    """Return the witness of a revision on the cluster, or "" if a compaction may have removed some of its events."""
    if revision <= 1 or await is_compacted(client, revision - 1):
        return ""
    async with asyncio.timeout(WITNESS_TIMEOUT_S), aclosing(Feed(client, revision).revisions()) as feed:
        events = first_revision((await anext(feed)).data)
    return "" if await is_compacted(client, revision - 1) else witness_of(history, events)


async def divergence(client: Client, position: Position, history: str, head: Head) -> str:
    """Return why the cluster does not continue a history that has got as far as `head`, or "" if it does."""
    if position.cluster_id != history_cluster(history):
        return f"it belongs to cluster {history_cluster(history):x}, and this is cluster {position.cluster_id:x}"
    snapshot = snapshot_named(head.snapshot)
    archived = max(head.revision, snapshot.revision if snapshot else 0)
    term, index, revision = head.raft
    other = "so the cluster was restored, or is another one with the same ID"
    if position.revision < archived:
        return f"it has revision {archived}, and the cluster is at {position.revision}, {other}"
    if position.term < term or (index and position.index - index < max(position.revision - revision, 0)):
        return f"the cluster's Raft log does not continue the archived one, {other}"
    if head.witness and await read_witness(client, history, head.revision) not in ("", head.witness):
        return f"it has other changes at revision {head.revision} than the cluster, {other}"
    if head.history_id and position.history_id not in ("", UNRECORDED, head.history_id):
        return f"it has the history ID {head.history_id}, and the cluster has {position.history_id}, {other}"
    return ""


async def find_history(client: Client, store: Store, position: Position, settings: AgentSettings) -> tuple[str, Head]:
    """Return the history to write to, and its tip. A new one has revision 0. Raises RefusedError."""
    names = await in_thread(history_names, store)
    why = keep = ""
    for name in reversed(names):
        if name == names[-1] or history_cluster(name) == position.cluster_id:
            tip = await in_thread(read_tip, store, name)
            if name == names[-1]:
                _refuse_plaintext(store, tip, settings)
            # Another agent may be writing, so the cluster's position must be newer than the tip.
            reason = await divergence(client, await position_of(client), name, tip)
            if not reason:
                _refuse_plaintext(store, tip, settings)
                return name, tip
            why, keep = why or reason, keep or tip.keep
    if names and not (settings.new_history or settings.restored_from in names):
        raise RefusedError(
            f"the archive {store.url} is not this cluster's: {why}. Use another URL. If this cluster replaces the "
            "archived one, start `quorate backup run` with --new-history once; the old backups are kept"
        )
    in_use = await in_thread(is_written, store, names[-1]) if names else False
    if in_use:
        raise RefusedError(
            f"the archive {store.url} is in use: another cluster is writing to its history {names[-1]}. "
            "Stop that cluster's agent, or use another URL"
        )
    return history_name(history_number(names[-1]) + 1 if names else 1, position.cluster_id), Head(keep=keep)


def _refuse_plaintext(store: Store, tip: Head, settings: AgentSettings) -> None:
    if tip.recipients and not settings.recipients:
        raise RefusedError(
            f"the archive {store.url} is encrypted to {', '.join(tip.recipients)}, and this agent has no recipient; "
            "add one, or use another URL for unencrypted backups"
        )
