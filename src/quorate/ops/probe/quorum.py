"""Decide which members are down, and how many more failures the cluster tolerates."""

from collections.abc import Collection, Iterable, Mapping, Sequence

from quorate.proto import rpc_pb2 as pb

QUORUM_ADVICE = "Start the other members. If they are permanently lost, see `quorate recover --help`."
PEER_CAUSES = (
    "In the members' logs, `rejected connection` from a peer points to a wrong peer certificate or CA, and "
    "`cluster ID mismatch` to different --initial-cluster lists or tokens, or to restores from different files or "
    "with different programs."
)
IF_RUNNING = f"If they are running, they cannot reach each other. {PEER_CAUSES}"


def has_started(member: pb.Member, peers: Iterable[Collection[str]]) -> bool:
    """Return whether a member has ever run: it has client URLs, or it is in `peers` (see `find_down`).

    The second test is needed because a running member's client URLs can be missing from the member list.
    """
    return bool(member.clientURLs) or any(f"{member.ID:x}" in reached for reached in peers)


def find_down(
    silent: Mapping[int, bool], peers: Sequence[Collection[str]], listed: Iterable[pb.Member], has_quorum: bool | None
) -> set[int]:
    """Return the IDs of the unresponsive members that are down. The rest may be running but unreachable from here.

    `silent` maps each unresponsive member to whether it hangs (`ports.hangs`), which its upstream etcd peers do not
    notice. `peers` has the connected peers (`Metrics.peers`) of each member that reported them. If the cluster has
    quorum, a majority is running. So if too many members seem down, the cause is the network path from here.
    """
    unreached = {each for each in silent if peers and not any(f"{each:x}" in reached for reached in peers)}
    seeming = unreached | {each for each, hangs in silent.items() if hangs or not peers}
    voters = [each for each in listed if not each.isLearner]
    most = (len(voters) - 1) // 2 if has_quorum and voters else len(voters)
    for down in (seeming, unreached):
        if sum(each.ID in down or not has_started(each, peers) for each in voters) <= most:
            return down
    return set()


def quorum_lost(voters: int, up: int, spare: int | None) -> str:
    """Return the headline for a cluster that has too few running voters, or "". `QUORUM_ADVICE` says what to do.

    `up` counts the voters that are not down, with or without a leader. `spare` is the result of `spare_voters`.
    """
    is_lost = spare is not None and spare < 0 and up <= voters // 2
    return f"quorum lost: {up} of {voters} members up" if voters and is_lost else ""


def spare_voters(voters: int, running: int, has_quorum: bool | None) -> int:
    """Return how many more voters can fail before quorum is lost; negative if it is already lost.

    `has_quorum` is the result of a linearizable read, or None if none was tried. It overrides the count, because
    running voters may be unreachable from here, and responding voters may be stuck.
    """
    spare = running - (voters // 2 + 1)
    if has_quorum is None:
        return spare
    return max(spare, 0) if has_quorum else min(spare, -1)
