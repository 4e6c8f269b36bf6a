"""The initial corruption check: compares this member's history with its peers' before a restart.

The member hashes its database before replaying any entries, and asks one peer after another for its hash at the same
revision. Unlike in etcd, the check passes as soon as a quorum agrees. Otherwise a different hash at the same compact
revision fails it. A peer is skipped if it has no hash for that revision, is known to have diverged, or is a large
upstream member. The requests block, because nothing is being served yet.

Source: etcd server/etcdserver/corrupt.go (InitialCheck) and server/embed/etcd.go.
"""

from typing import Final

from quorate.base.comparison import UPSTREAM_HASH_BYTES, Sample, agrees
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
    DIVERGED_HEADER,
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
    """Raise StartError if a peer differs and no quorum agrees. `limit_ns` is the timeout of a short request."""
    local = hex_id(cluster.local_id)
    fields: dict[str, object] = {"local-member-id": local}
    log.info(_CALLER, "starting initial corruption check", **fields, timeout=format_duration(limit_ns))
    started_ns = store.loop.monotonic_ns()
    own = hash_stored(store)
    # A peer goes on hashing after a timeout, and would then hash at the same time as the next one.
    hash_limit_ns = limit_ns + 2 * (store.loop.monotonic_ns() - started_ns)
    samples = {cluster.local_id: Sample(covered=(own.rev, own.compact_rev), hash=own.hash)}
    voters = [member.id for member in cluster.voters()]
    others = [member for member in cluster.member_list() if member.id != cluster.local_id and member.peer_urls]
    mismatches = 0
    for member in sorted(others, key=lambda member: member.is_learner):
        if store.backend.size_in_use() > UPSTREAM_HASH_BYTES and not _runs_quorate(member, probe, limit_ns):
            text = "skipped a peer that is down or runs upstream etcd, which a large hash would stall"
            log.warn(_CALLER, text, **fields, **{"remote-peer-id": hex_id(member.id)})
            continue
        answer = _ask(member, own.rev, cluster, probe, hash_limit_ns, log)
        mismatches += _differs(own, member, answer, local, log)
        if not answer.error:
            samples[member.id] = Sample(covered=(own.rev, answer.compact_rev), hash=answer.hash)
        if agrees(samples, cluster.local_id, voters, len(voters) // 2 + 1):
            mismatches = 0
            break
    if mismatches:
        error = f"{local} found data inconsistency with peers"
        log.error("embed/etcd.go", "checkInitialHashKV failed", error=error)
        raise StartError(error)
    log.info(_CALLER, "initial corruption checking passed; no corruption", **fields)


def _runs_quorate(member: Member, probe: PeerProbe, limit_ns: int) -> bool:
    """Return whether a member has autopilot's route, which refuses GET."""
    return any(answer and answer.status == 405 for answer in probe.get(member.peer_urls, "/autopilot", limit_ns))


def _ask(member: Member, rev: int, cluster: Cluster, probe: PeerProbe, limit_ns: int, log: Log) -> PeerHash:
    """Return the hash from the first of the member's URLs that provides one, or the last error."""
    headers = {"Content-Type": "application/json", "X-Etcd-Cluster-ID": hex_id(cluster.cluster_id)}
    result = PeerHash(member.id, "no peer URL")
    for url in member.peer_urls:
        answer = probe.get([url], HASH_KV_PATH, limit_ns, headers, hash_request(rev))[0]
        result = PeerHash(member.id, "no response")
        if answer is not None and DIVERGED_HEADER in answer.headers:
            result = PeerHash(member.id, "its keys differ from those of a quorum")
        elif answer is not None:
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
