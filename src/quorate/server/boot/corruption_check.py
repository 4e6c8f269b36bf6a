"""The initial corruption check: compares this member's history with its peers' before a restart.

The member hashes its database before replaying any entries, and asks each peer for its hash at the same revision. Only
a different hash at the same compact revision is a mismatch. A peer that does not respond, or has no hash for that
revision, is skipped. The requests block, because nothing is being served yet.

Source: etcd server/etcdserver/corrupt.go (InitialCheck) and server/embed/etcd.go.
"""

from __future__ import annotations

from typing import Final

from quorate.base.gotext import format_duration
from quorate.base.start_error import StartError
from quorate.interfaces import Log
from quorate.membership.cluster import Cluster
from quorate.membership.member import Member, hex_id
from quorate.mvcc.hash import RevisionHash, hash_stored
from quorate.mvcc.store import Store
from quorate.server.boot.join import PeerProbe
from quorate.server.shared.peer_hash import (
    COMPACTED_TEXT,
    FUTURE_REV_TEXT,
    HASH_KV_PATH,
    OTHER_CLUSTER,
    PeerHash,
    hash_request,
    read_hash,
)

_CALLER: Final = "etcdserver/corrupt.go"
_WARNINGS: Final = {
    FUTURE_REV_TEXT: "cannot fetch hash from slow remote peer",
    COMPACTED_TEXT: "cannot fetch hash from remote peer; local member is behind",
    OTHER_CLUSTER: "cluster ID mismatch",
}


def check_history(store: Store, cluster: Cluster, probe: PeerProbe, limit_ns: int, log: Log) -> None:
    """Raise StartError if a peer has a different history. `limit_ns` is the timeout of each request."""
    local = hex_id(cluster.local_id)
    fields: dict[str, object] = {"local-member-id": local}
    log.info(_CALLER, "starting initial corruption check", **fields, timeout=format_duration(limit_ns))
    own = hash_stored(store)
    others = [member for member in cluster.member_list() if member.id != cluster.local_id and member.peer_urls]
    mismatches = 0
    for member in others:
        answer = _ask(member, own.rev, cluster, probe, limit_ns, log)
        mismatches += _differs(own, member, answer, local, log)
    if mismatches:
        error = f"{local} found data inconsistency with peers"
        log.error("embed/etcd.go", "checkInitialHashKV failed", error=error)
        raise StartError(error)
    log.info(_CALLER, "initial corruption checking passed; no corruption", **fields)


def _ask(member: Member, rev: int, cluster: Cluster, probe: PeerProbe, limit_ns: int, log: Log) -> PeerHash:
    """Return the hash from the first of the member's URLs that provides one, or the last error."""
    headers = {"Content-Type": "application/json", "X-Etcd-Cluster-ID": hex_id(cluster.cluster_id)}
    result = PeerHash(member.id, "no peer URL")
    for url in member.peer_urls:
        answer = probe.get([url], HASH_KV_PATH, limit_ns, headers, hash_request(rev))[0]
        result = PeerHash(member.id, "no response")
        if answer is not None:
            result = read_hash(member.id, answer.status, answer.body)
        if not result.error:
            break
        fields: dict[str, object] = {
            "local-member-id": hex_id(cluster.local_id),
            "requested-revision": rev,
            "remote-peer-endpoint": url,
            "error": result.error,
        }
        log.warn(_CALLER, "failed hash kv request", **fields)
    return result


def _differs(own: RevisionHash, member: Member, answer: PeerHash, local: str, log: Log) -> bool:
    """Return whether a response proves a different history, and log the finding."""
    fields: dict[str, object] = {
        "local-member-id": local,
        "local-member-revision": own.rev,
        "local-member-compact-revision": own.compact_rev,
        "local-member-hash": own.hash,
        "remote-peer-id": hex_id(member.id),
        "remote-peer-endpoints": list(member.peer_urls),
    }
    if answer.error:
        if answer.error in _WARNINGS:
            log.warn(_CALLER, _WARNINGS[answer.error], **fields, error=answer.error)
        return False
    if answer.hash == own.hash:
        return False
    fields["remote-peer-revision"] = answer.rev
    fields["remote-peer-compact-revision"] = answer.compact_rev
    fields["remote-peer-hash"] = answer.hash
    same = answer.compact_rev == own.compact_rev
    what = "hash" if same else "compact revision"
    log.warn(_CALLER, f"found different {what} values from remote peer", **fields)
    return same
