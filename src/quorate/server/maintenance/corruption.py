"""The leader's corruption checks, which compare all members' histories and raise the CORRUPT alarm.

There are two checks, each with its own interval:
- Periodic: the leader hashes its current revision, fetches the peers' hashes of that revision, and hashes again after a
  linearizable read. The first inconsistency raises the alarm, and later ones in the same pass are only logged. An
  inconsistency is a changed hash of the leader, a peer whose revision or compact revision is ahead of the leader's, or
  a different hash at the same compact revision.
- Compact hash: every compaction records a hash on each member. The newest one that all members have is compared. The
  alarm is raised for each member outside the majority. Without a majority it is raised for member 0, which means the
  whole cluster.

The alarm goes through Raft, and every member then refuses writes. Nothing here blocks, and a pass in progress delays
the next one. A member that does not respond is skipped. The check at startup is in `boot.corruption_check`.

Source: etcd server/etcdserver/corrupt.go and server.go (monitorKVHash, monitorCompactHash).
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from quorate.base.gotext import format_duration
from quorate.errors import RpcError
from quorate.membership.member import hex_id
from quorate.mvcc.hash import RevisionHash
from quorate.proto.rpc_pb2 import AlarmRequest, AlarmType
from quorate.server.consensus.proposer import Proposer
from quorate.server.read.reads import Reads
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.entry import ALARM
from quorate.server.shared.peer_hash import PeerHash

GatheredCallback = Callable[[list[PeerHash]], None]

_CALLER: Final = "etcdserver/corrupt.go"
_SERVER: Final = "etcdserver/server.go"


class Corruption:
    """The checks of one server. `tick` is called every tick."""

    def __init__(self, components: ServerComponents, proposer: Proposer, reads: Reads) -> None:
        self.log = components.log
        self.store = components.store
        self.reads = reads
        self.member_id = components.member_id
        self.checked_rev = 0
        """The newest compaction whose hash all members have been seen to share."""

        self._loop = components.loop
        self._config = components.config
        self._cluster = components.cluster
        self._transport = components.transport
        self._proposer = proposer
        self._periodic_ns = 0  # when the next pass is due; 0: never
        self._compact_ns = 0
        self._periodic_busy = False
        self._compact_busy = False
        self.stopped = False

    # -- Start, tick and shutdown

    def start(self) -> None:
        config = self._config
        now_ns = self._loop.monotonic_ns()
        if config.corrupt_check_ns > 0:
            self._periodic_ns = now_ns + config.corrupt_check_ns
            fields = {"local-member-id": hex_id(self.member_id), "interval": format_duration(config.corrupt_check_ns)}
            self.log.info(_SERVER, "enabled corruption checking", **fields)
        if config.compact_hash_check:
            self._compact_ns = now_ns + config.compact_hash_check_ns

    def stop(self) -> None:
        """Start no more checks, and abandon those in progress."""
        self.stopped = True
        if self._periodic_ns:
            self.log.info(_SERVER, "server has stopped; stopping kv hash's monitor")
        if self._compact_ns:
            self.log.info(_SERVER, "server has stopped; stopping compact hash's monitor")

    def tick(self, leading: bool) -> None:
        """Start the checks that are due, if this member leads."""
        now_ns = self._loop.monotonic_ns()
        if self.stopped:
            return
        if self._periodic_ns and now_ns >= self._periodic_ns:
            self._periodic_ns = now_ns + self._config.corrupt_check_ns
            if leading and not self._periodic_busy:
                self._periodic_busy = True
                _Periodic(self).start()
        if self._compact_ns and now_ns >= self._compact_ns and not self._compact_busy:
            self._compact_ns = now_ns + self._config.compact_hash_check_ns
            if leading:
                self._compact_busy = True
                self._check_compactions()

    def periodic_over(self) -> None:
        self._periodic_busy = False

    def compact_over(self) -> None:
        """End a compact hash pass. The next interval starts now."""
        self._compact_busy = False
        self._compact_ns = self._loop.monotonic_ns() + self._config.compact_hash_check_ns

    def _check_compactions(self) -> None:
        fields = {
            "local-member-id": hex_id(self.member_id),
            "timeout": format_duration(self._config.request_timeout_ns),
        }
        self.log.info(_CALLER, "starting compact hash check", **fields)
        hashes = [known for known in self.store.hashes if known.rev > self.checked_rev]
        _Compactions(self, sorted(hashes, key=lambda known: known.rev, reverse=True)).next()

    # -- What the checks need

    def gather(self, rev: int, then: GatheredCallback) -> None:
        """Fetch all peers' hashes of a revision, and call back with them unless the checks have been stopped."""
        others = [member.id for member in self._cluster.member_list() if member.id != self.member_id]
        answers: list[PeerHash] = []

        def answered(answer: PeerHash) -> None:
            if self.stopped:
                return
            answers.append(answer)
            if answer.error:
                fields: dict[str, object] = {
                    "local-member-id": hex_id(self.member_id),
                    "requested-revision": rev,
                    "remote-peer-id": hex_id(answer.member_id),
                    "error": answer.error,
                }
                self.log.warn(_CALLER, "failed hash kv request", **fields)
            if len(answers) == len(others):
                then(sorted(answers, key=lambda each: each.member_id))

        if not others:
            then([])
        for member_id in others:
            self._transport.hash_kv(member_id, rev, self._config.request_timeout_ns, answered)

    def alarm(self, member_id: int) -> None:
        """Raise the CORRUPT alarm for a member, 0 for the whole cluster."""
        request = AlarmRequest(action=AlarmRequest.ACTIVATE, memberID=member_id, alarm=AlarmType.CORRUPT)
        self._proposer.propose(ALARM, request, partial(self._raised, member_id))

    def _raised(self, member_id: int, error: RpcError | None) -> None:
        if error is not None:  # the next pass tries again
            fields = {"member-id": hex_id(member_id), "error": error.text}
            self.log.warn(_CALLER, "failed to raise the CORRUPT alarm", **fields)


class _Periodic:
    """One periodic pass."""

    def __init__(self, owner: Corruption) -> None:
        self._owner = owner
        self._hash = 0
        self._rev = 0
        self._compact_rev = 0
        self._answers: list[PeerHash] = []
        self._alarmed = False

    def start(self) -> None:
        """Hash the local history up to the current revision. Pacing would give the peers time to compact that."""
        self._owner.store.hash_by_rev(0, self._hashed)

    def _hashed(self, found: int, rev: int, compact_rev: int) -> None:
        self._hash, self._rev, self._compact_rev = found, rev, compact_rev
        if not self._owner.stopped:
            self._owner.gather(rev, self._gathered)

    def _gathered(self, answers: list[PeerHash]) -> None:
        self._answers = answers
        self._owner.reads.linearizable(self._read)

    def _read(self, error: RpcError | None) -> None:
        owner = self._owner
        if owner.stopped:
            return
        if error is not None:
            owner.log.warn(_SERVER, "failed to check hash KV", error=error.text)
            owner.periodic_over()
        else:
            owner.store.hash_by_rev(0, self._compare, awaited=False)

    def _compare(self, found: int, rev: int, compact_rev: int) -> None:
        owner = self._owner
        if owner.stopped:
            return
        if found != self._hash and rev == self._rev and compact_rev == self._compact_rev:
            fields: dict[str, object] = {
                "revision-1": self._rev,
                "compact-revision-1": self._compact_rev,
                "hash-1": self._hash,
                "revision-2": rev,
                "compact-revision-2": compact_rev,
                "hash-2": found,
            }
            owner.log.warn(_CALLER, "found hash mismatch", **fields)
            self._mismatch(owner.member_id)
        checked = 0
        for answer in self._answers:
            if not answer.error:
                checked += 1
                self._compare_peer(answer, rev, compact_rev)
        owner.log.info(_CALLER, "finished peer corruption check", **{"number-of-peers-checked": checked})
        owner.periodic_over()

    def _compare_peer(self, answer: PeerHash, rev: int, compact_rev: int) -> None:
        """Compare a peer's response with the current revision and compact revision, and with the first local hash."""
        log = self._owner.log
        peer: dict[str, object] = {"follower-peer-id": hex_id(answer.member_id)}
        if answer.rev > rev:
            fields = {"leader-revision": rev, "follower-revision": answer.rev, **peer}
            log.warn(_CALLER, "revision from follower must be less than or equal to leader's", **fields)
            self._mismatch(answer.member_id)
        revs: dict[str, object] = {"leader-compact-revision": compact_rev, **peer}
        revs["follower-compact-revision"] = answer.compact_rev
        if answer.compact_rev > compact_rev:
            log.warn(_CALLER, "compact revision from follower must be less than or equal to leader's", **revs)
            self._mismatch(answer.member_id)
        if answer.compact_rev == self._compact_rev and answer.hash != self._hash:
            hashes = {"leader-hash": self._hash, "follower-hash": answer.hash}
            log.warn(_CALLER, "same compact revision then hashes must match", **revs, **hashes)
            self._mismatch(answer.member_id)

    def _mismatch(self, member_id: int) -> None:
        if not self._alarmed:
            self._alarmed = True
            self._owner.alarm(member_id)


class _Compactions:
    """One pass over the hashes of compactions, the newest first."""

    def __init__(self, owner: Corruption, hashes: list[RevisionHash]) -> None:
        self._owner = owner
        self._hashes = hashes
        self._number = 0  # how many have been compared

    def next(self) -> None:
        if self._number == len(self._hashes):
            self._finish()
        else:
            self._owner.gather(self._hashes[self._number].rev, self._gathered)

    def _finish(self) -> None:
        fields = {"number-of-hashes-checked": self._number}
        self._owner.log.info(_CALLER, "finished compaction hash check", **fields)
        self._owner.compact_over()

    def _gathered(self, answers: list[PeerHash]) -> None:
        own = self._hashes[self._number]
        self._number += 1
        if answers and self._compare(own, answers):
            self._finish()
        else:
            self.next()

    def _compare(self, own: RevisionHash, answers: list[PeerHash]) -> bool:
        """Compare the hashes. Returns False if a member had no comparable hash, so an older one should be tried."""
        leader_id = self._owner.member_id
        groups: dict[int, list[int]] = {own.hash: [leader_id]}
        checked = 0
        for answer in answers:
            if answer.error or answer.compact_rev != own.compact_rev:
                self._skip(own, answer, len(answers))
                continue
            checked += 1
            groups.setdefault(answer.hash, []).append(answer.member_id)
        if len(groups) == 1:
            return self._consistent(own, checked, len(answers))
        self._differ(own, groups, (len(answers) + 1) // 2 + 1)
        return True

    def _skip(self, own: RevisionHash, answer: PeerHash, peers: int) -> None:
        reason = "no response"
        if not answer.error:
            reason = (
                f"the peer's CompactRevision {answer.compact_rev} doesn't match leader's CompactRevision "
                f"{own.compact_rev}"
            )
        fields: dict[str, object] = {
            "number-of-peers": peers,
            "leader-id": hex_id(self._owner.member_id),
            "peer-id": hex_id(answer.member_id),
            "reason": reason,
        }
        self._owner.log.warn(_CALLER, "Skipped peer's hash", **fields)

    def _consistent(self, own: RevisionHash, checked: int, peers: int) -> bool:
        fields: dict[str, object] = {"number-of-peers-checked": checked}
        revs: dict[str, object] = {"revision": own.rev, "compactRevision": own.compact_rev}
        log = self._owner.log
        if checked == peers:
            log.info(_CALLER, "successfully checked hash on whole cluster", **fields, **revs)
            self._owner.checked_rev = max(self._owner.checked_rev, own.rev)
            return True
        fields["number-of-peers"] = peers
        text = "skipped revision in compaction hash check; was not able to check all peers"
        log.warn(_CALLER, text, **fields, **revs)
        return False

    def _differ(self, own: RevisionHash, groups: dict[int, list[int]], quorum: int) -> None:
        """Raise the alarm for those outside the majority, or for the cluster when there is none."""
        owner = self._owner
        leader: dict[str, object] = {
            "leader-id": hex_id(owner.member_id),
            "leader-revision": own.rev,
            "leader-compact-revision": own.compact_rev,
            "leader-hash": own.hash,
        }
        majority = [found for found, ids in groups.items() if len(ids) >= quorum]
        if majority:
            del groups[majority[0]]
        else:
            text = (
                "Detected compaction hash mismatch but cannot identify the corrupted members, so intentionally set "
                "the memberID as 0"
            )
            owner.log.error(_CALLER, text, **leader)
            owner.alarm(0)
        for found, ids in groups.items():
            if majority:
                for member_id in ids:
                    owner.alarm(member_id)
            fields: dict[str, object] = {"peer-hash": found, "peer-ids": ",".join(hex_id(one) for one in ids)}
            fields["quorum-exist"] = bool(majority)
            owner.log.error(_CALLER, "Detected compaction hash mismatch", **leader, **fields)
