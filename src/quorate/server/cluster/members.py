"""Membership changes, and the publication of this member's name and client URLs.

Contract: a change is checked against the current state and then proposed. It is validated again when its entry is
applied (`membership.cluster`), because another change may be committed first.

Source: etcd server/etcdserver/server.go (AddMember, RemoveMember, PromoteMember, publishV3).
"""

from collections.abc import Callable
from typing import Final

from quorate import errors
from quorate.base.promotion_mark import with_promotion_mark
from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.interfaces import Callback
from quorate.membership.member import (
    Member,
    compute_member_id,
    hex_id,
    learner_json,
    member_json,
    promote_json,
)
from quorate.proto.membership_pb2 import Attributes, ClusterMemberAttrSetRequest
from quorate.raft.types import ADD_LEARNER_NODE, ADD_NODE, REMOVE_NODE, UPDATE_NODE, ConfChange
from quorate.server.apply.applier import Applier
from quorate.server.consensus.leader_requests import Counts, LeaderRequest, LeaderRequests
from quorate.server.consensus.proposer import Proposer
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.read.reads import Reads
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.entry import CLUSTER_MEMBER_ATTR_SET, RequestIds

HEALTHY_NS: Final = 5 * SECOND  # a peer counts as active once it has been connected for this long
NEEDED_NS: Final = 60 * SECOND  # how long a removed member waits for the others to confirm its removal
READY_PERCENT: Final = 0.9  # of the leader's log that a learner must have

# These responses to a promotion are final. Others (no connection, a former leader) are retried.
_FINAL: Final = (errors.LEARNER_NOT_READY, errors.MEMBER_NOT_FOUND, errors.MEMBER_NOT_LEARNER)

MEMBERSHIP_TEXTS: Final = {
    errors.MEMBER_NOT_FOUND.text: "membership: ID not found",
    errors.MEMBER_NOT_LEARNER.text: "membership: can only promote a learner member",
}
"""The texts of etcd's membership package for these errors, as they appear in metrics and peer responses."""

_CALLER: Final = "etcdserver/server.go"
AddedCallback = Callable[[Member | None, RpcError | None], None]


def _never() -> bool:
    return False


class Members:
    """Checks and proposes membership changes."""

    def __init__(
        self,
        components: ServerComponents,
        raft: RaftLoop,
        applier: Applier,
        proposer: Proposer,
        reads: Reads,
        leader_requests: LeaderRequests,
        ids: RequestIds,
    ) -> None:
        self._loop = components.loop
        self._log = components.log
        self._config = components.config
        self._cluster = components.cluster
        self._node = components.node
        self._transport = components.transport
        self._stats = components.stats
        self._ticks = components.ticks
        self._started_ns = components.loop.monotonic_ns()
        self._raft = raft
        self._applier = applier
        self._proposer = proposer
        self._reads = reads
        self._leader_requests = leader_requests
        self._ids = ids
        self._changes: dict[int, tuple[int, Callback]] = {}  # in flight, by ID: start tick and callback
        self.published = False
        """Whether this member's attributes have been applied, so that it is ready for clients."""

        self.is_disputed: Callable[[int], bool] | None = None  # whether a learner's data is in doubt
        self._out_since_ns = 0  # when this member first learned of its removal
        self._on_published: Callable[[], None] | None = None

    # -- Configuration changes

    def add(self, peer_urls: list[str], is_learner: bool, then: AddedCallback, auto_promote: bool = False) -> None:
        """Add a member. Its ID is derived from its URLs and the time, and says whether autopilot may promote it."""
        now_s = self._loop.time_ns() // SECOND
        urls = sorted(peer_urls)
        member_id = with_promotion_mark(compute_member_id(urls, "", now_s), is_learner and auto_promote)
        member = Member(member_id, urls, is_learner=is_learner)
        self.add_member(member, lambda refused: then(None if refused is not None else member, refused))

    def add_member(self, member: Member, then: Callback) -> None:
        """Add a member that already has an ID."""
        error = self._check_add(member.is_learner)
        if error is not None:
            then(error)
            return
        if member.is_learner:
            change = ConfChange(0, ADD_LEARNER_NODE, member.id, learner_json(member, self._config.max_learners))
        else:
            change = ConfChange(0, ADD_NODE, member.id, member_json(member))
        self._change(change, then)

    def _check_add(self, is_learner: bool) -> RpcError | None:
        if not self._config.strict_reconfig_check:
            return None
        cluster = self._cluster
        if not is_learner and not cluster.ready_to_add_voter():
            return errors.MEMBER_NOT_ENOUGH_STARTED
        voters = len(cluster.voters())
        if voters > 1 and self._active_voters() < (voters + 1) // 2 + 1:
            return errors.UNHEALTHY
        return None

    def _active(self, member_id: int) -> bool:
        if member_id == self._cluster.local_id:
            return True
        since_ns = self._transport.active_since_ns(member_id)
        return since_ns != 0 and self._loop.monotonic_ns() - since_ns >= HEALTHY_NS

    def _active_voters(self) -> int:
        return sum(self._active(member.id) for member in self._cluster.voters())

    def remove(self, member_id: int, then: Callback) -> None:
        """Remove a member permanently. Its ID can never be used again."""
        error = self._check_remove(member_id)
        if error is not None:
            then(error)
            return
        self._change(ConfChange(0, REMOVE_NODE, member_id, None), then)

    def _check_remove(self, member_id: int) -> RpcError | None:
        cluster = self._cluster
        member = cluster.member(member_id)
        if not self._config.strict_reconfig_check or (member is not None and member.is_learner):
            return None
        if not cluster.ready_to_remove_voter(member_id):
            return errors.MEMBER_NOT_ENOUGH_STARTED
        # A member that is down does not contribute to quorum. Just after a start, peers may simply not be connected
        # yet.
        sure = member is None or self._loop.monotonic_ns() - self._started_ns >= HEALTHY_NS
        if sure and member_id != cluster.local_id and self._transport.active_since_ns(member_id) == 0:
            return None
        if self._active_voters() - 1 < 1 + (len(cluster.voters()) - 1) // 2:
            return errors.UNHEALTHY
        return None

    def may_leave(self) -> bool:
        """Return whether this member has been removed and is no longer needed by the others.

        The others use the old configuration until they know that the removal is committed. If an odd number of voters
        remains, they may need this member's vote to get there. It then waits until a majority of them has confirmed
        the removal, for at most NEEDED_NS, or six election timeouts if that is longer.
        """
        confirmed = self._transport.removal_reporters()
        if not confirmed and not self._applier.membership.removed:
            return False
        now_ns = self._loop.monotonic_ns()
        self._out_since_ns = self._out_since_ns or now_ns
        others = [member.id for member in self._cluster.voters() if member.id != self._cluster.local_id]
        enough = len(others) % 2 == 0 or 2 * len(confirmed.intersection(others)) > len(others)
        return enough or now_ns - self._out_since_ns >= max(NEEDED_NS, 6 * self._config.election_ns)

    def update(self, member_id: int, peer_urls: list[str], then: Callback) -> None:
        member = Member(member_id, list(peer_urls))
        self._change(ConfChange(0, UPDATE_NODE, member_id, member_json(member)), then)

    def promote(
        self, member_id: int, then: Callback, token: bytes = b"", is_canceled: Callable[[], bool] = _never
    ) -> None:
        """Promote a learner that has caught up. Only the leader knows that, so followers forward the request."""

        def propose() -> None:
            if is_canceled():
                then(errors.NEVER_PROPOSED)
            else:
                self._promote(member_id, then)

        def here() -> None:
            # Wait until everything is applied, because the learner may have just been added.
            if self._raft.term_begun and self._applier.applied_index == self._raft.committed_index:
                propose()
            else:
                self._reads.when_current(propose, then)

        def there(leader_id: int, limit_ns: int, counts: Counts) -> None:
            def answered(error: RpcError | None) -> None:
                if counts(error is None or error in _FINAL):
                    then(error)

            if not is_canceled():
                self._transport.promote_member(leader_id, member_id, token, limit_ns, answered)
            elif counts(True):
                then(errors.NEVER_PROPOSED)

        self._leader_requests.ask(LeaderRequest(here, there, then))

    def _promote(self, member_id: int, then: Callback) -> None:
        """Promote if this member is the leader and the learner has caught up."""
        if not self._raft.leading:
            then(errors.LEADER_CHANGED)
            return

        def promoted(refused: RpcError | None) -> None:
            if refused is None:
                self._stats.learner_promote_successes += 1
            else:
                failures = self._stats.learner_promote_failures
                reason = MEMBERSHIP_TEXTS.get(refused.text, refused.text)
                failures[reason] = failures.get(reason, 0) + 1
            then(refused)

        refused = self._check_promote(member_id)
        if refused is not None:
            promoted(refused)
        else:
            self._change(ConfChange(0, ADD_NODE, member_id, promote_json(member_id)), promoted)

    def _check_promote(self, member_id: int) -> RpcError | None:
        progress = self._node.status().progress
        if member_id not in progress:
            return errors.MEMBER_NOT_FOUND
        member = self._cluster.member(member_id)
        if member is not None and not member.is_learner:
            return errors.MEMBER_NOT_LEARNER
        own = progress.get(self._cluster.local_id)  # None if this leader has just been removed
        if own is None or progress[member_id].match < READY_PERCENT * own.match:
            return errors.LEARNER_NOT_READY
        if self.is_disputed is not None and self.is_disputed(member_id):
            return errors.LEARNER_NOT_READY
        if self._config.strict_reconfig_check and not self._cluster.ready_to_promote():
            return errors.MEMBER_NOT_ENOUGH_STARTED
        return None

    def _change(self, change: ConfChange, then: Callback) -> None:
        change.id = self._ids.next_id()
        if self._raft.leader == 0:
            then(errors.NO_LEADER)
        elif not self._raft.propose_conf_change(change):
            then(errors.TIMEOUT)
        else:
            self._changes[change.id] = (self._ticks.now, then)

    def changed(self, change_id: int, refused: RpcError | None) -> None:
        """Complete the request for an applied or rejected change, if this member proposed it."""
        waiting = self._changes.pop(change_id, None)
        if waiting is not None:
            waiting[1](refused)

    def expire(self) -> None:
        """Time out changes that were not applied."""
        oldest = self._ticks.now - self._config.request_timeout_ticks
        while self._changes:
            change_id = next(iter(self._changes))
            start, then = self._changes[change_id]
            if start > oldest:
                return
            del self._changes[change_id]
            then(self._raft.late_error(start))

    def fail_all(self, error: RpcError) -> None:
        changes = self._changes
        self._changes = {}
        for _, then in changes.values():
            then(error)

    # -- This member's attributes

    def publish(self) -> None:
        """Propose this member's name and client URLs, and retry until they are applied."""
        attributes = Attributes(name=self._config.name, client_urls=self._config.client_urls)
        request = ClusterMemberAttrSetRequest(member_ID=self._cluster.local_id, member_attributes=attributes)
        self._proposer.propose(CLUSTER_MEMBER_ATTR_SET, request, self._publication)

    def _publication(self, error: RpcError | None) -> None:
        """The outcome of an attempt to publish."""
        if error is errors.STOPPED or self.published:
            return
        if error is not None:
            fields = {"local-member-id": hex_id(self._cluster.local_id), "error": error.text}
            self._log.warn(_CALLER, "failed to publish local member to cluster through raft", **fields)
            self.publish()
            return
        fields = {"local-member-id": hex_id(self._cluster.local_id), "cluster-id": hex_id(self._cluster.cluster_id)}
        self._log.info(_CALLER, "published local member to cluster through raft", **fields)
        self.published = True
        if self._on_published is not None:
            self._on_published()

    def call_when_published(self, call: Callable[[], None]) -> None:
        """Call back once the member is ready for clients, or immediately if it already is."""
        if self.published:
            call()
        else:
            self._on_published = call

    def restored(self) -> None:
        """Handle an installed snapshot. It may contain the publishing entry, which is then never applied here."""
        own = self._cluster.member(self._cluster.local_id)
        if own is not None and own.name == self._config.name and own.client_urls == self._config.client_urls:
            self._publication(None)
