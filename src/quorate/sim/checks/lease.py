"""Check lease expiry: a lease never expires early, only the leader expires it, and an abandoned lease does expire.

If no client requested a revocation, the lease expired. The leader must then have proposed the revocation in its own
term, and at least one TTL after both the grant was applied and each acknowledged renewal was sent. The member renews
after the client has sent the request, so the member's own deadline is later.

The lists that LeaseLeases and LeaseTimeToLive return are checked here too.
"""

from collections import defaultdict
from itertools import pairwise

from quorate.base.units import SECOND
from quorate.proto.rpc_pb2 import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseLeasesResponse,
    LeaseRevokeRequest,
    LeaseTimeToLiveResponse,
)
from quorate.sim.history import Op
from quorate.sim.model import Applied
from quorate.sim.world import World

Renewal = tuple[Op, int]
"""An acknowledged keepalive and the TTL that it returned."""


def check_leases(world: World) -> list[str]:
    """Return the problems found."""
    model, history = world.model, world.history
    revoked_by_client = {op.request.ID for op in history.ops if isinstance(op.request, LeaseRevokeRequest)}
    renewals: dict[int, list[Renewal]] = {}
    for op in history.ops:
        request, response = op.request, op.response
        if isinstance(request, LeaseKeepAliveRequest) and isinstance(response, LeaseKeepAliveResponse) and response.TTL:
            renewals.setdefault(request.ID, []).append((op, response.TTL))
    problems = []
    granted: dict[int, tuple[int, int]] = {}
    for entry in model.entries:
        asked = entry.request if entry.error is None else None
        if isinstance(asked, LeaseGrantRequest):
            assert isinstance(entry.response, LeaseGrantResponse)
            granted[asked.ID] = (entry.when_ns, entry.response.TTL)
        elif isinstance(asked, LeaseRevokeRequest):
            mine = renewals.get(asked.ID, [])
            if asked.ID not in revoked_by_client:
                problems += _check_expiry(world, entry, asked.ID, granted[asked.ID], mine)
            problems += _check_after(world, entry, mine)
    problems += _check_lists(world)
    if model.leases:
        problems.append(f"leases that never expired: {', '.join(f'{lease_id:x}' for lease_id in model.leases)}")
    return problems


def _check_lists(world: World) -> list[str]:
    """Check that each list of leases, and each list of a lease's keys, shows a state that existed.

    As in etcd, a list of keys may show a partly applied entry.
    """
    states = world.model.states
    lease_lists = {tuple(sorted(state.leases)) for state in states}
    changes = defaultdict[int, set[tuple[frozenset[bytes], frozenset[bytes]]]](set)  # by lease: keys before and after
    for state, following in pairwise(states):
        for lease_id, (_, keys) in state.leases.items():
            changes[lease_id].add((keys, following.leases.get(lease_id, (0, frozenset()))[1]))

    def existed(response: object) -> bool:
        if isinstance(response, LeaseLeasesResponse):
            return tuple(sorted(lease.ID for lease in response.leases)) in lease_lists
        if isinstance(response, LeaseTimeToLiveResponse) and response.grantedTTL:
            keys = set(response.keys)
            possible = any(before & after <= keys <= before | after for before, after in changes[response.ID])
            return possible and list(response.keys) == sorted(keys)
        return True

    return [f"this list never existed: {op!r}" for op in world.history.ops if not existed(op.response)]


def _check_expiry(
    world: World, entry: Applied, lease_id: int, granted: tuple[int, int], renewals: list[Renewal]
) -> list[str]:
    problems = []
    proposed_ns = world.observer.appended.get((entry.index, entry.term), entry.when_ns)
    leader = world.observer.leaders.get(entry.term, "")
    proposer = entry.header.ID >> 48
    if leader and world.nodes[leader].member_id & 0xFFFF != proposer:
        problems.append(f"lease {lease_id:x} was expired (entry {entry.index}) by a member other than leader {leader}")
    granted_ns, ttl_s = granted
    if proposed_ns < granted_ns + ttl_s * SECOND:
        problems.append(f"lease {lease_id:x} expired {_early(granted_ns, ttl_s, proposed_ns)} s too early after grant")
    for op, ttl_s in renewals:
        # Renewals sent after the revocation are checked by _check_after.
        if op.invoked_ns < proposed_ns < op.invoked_ns + ttl_s * SECOND:
            early = _early(op.invoked_ns, ttl_s, proposed_ns)
            problems.append(f"lease {lease_id:x} expired (entry {entry.index}) {early} s too early after a renewal")
    return problems


def _early(since_ns: int, ttl_s: int, proposed_ns: int) -> str:
    return f"{(since_ns + ttl_s * SECOND - proposed_ns) / SECOND:.3f}"


def _check_after(world: World, entry: Applied, renewals: list[Renewal]) -> list[str]:
    """Check that no renewal succeeds after the lease was revoked.

    A deposed leader may keep renewing until it notices, which takes at most two election timeouts.
    """
    grace_ns = 2 * world.plan.election_ns
    return [
        f"a lease was renewed by {op.node} long after it was revoked (entry {entry.index}): {op!r}"
        for op, _ in renewals
        if op.invoked_ns > entry.when_ns + grace_ns
    ]
