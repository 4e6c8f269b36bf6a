"""Which members are down, and how many more may fail."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from quorate.proto import rpc_pb2 as pb


def has_started(member: pb.Member, peers: Iterable[Collection[str]]) -> bool:
    """Tell whether a member has ever run: its client URLs are listed, or it is among `peers` (as for `find_down`).

    One that runs may have lost its URLs from the list.
    """
    return bool(member.clientURLs) or any(f"{member.ID:x}" in reached for reached in peers)


def find_down(
    silent: Mapping[int, bool], peers: Sequence[Collection[str]], listed: Iterable[pb.Member], has_quorum: bool | None
) -> set[int]:
    """Return which of the members that do not answer us are down; the others may run, out of our reach.

    `silent` tells by id whether one hangs (`scrape.hangs`), which real members do not notice. `peers` has for each
    member that tells, with whom it is connected: `Metrics.peers`. While there is a quorum, most are there: where too
    many seem to be down, what we saw of them was something else on the way.
    """
    unreached = {each for each in silent if peers and not any(f"{each:x}" in reached for reached in peers)}
    seeming = unreached | {each for each, hangs in silent.items() if hangs or not peers}
    voters = [each for each in listed if not each.isLearner]
    most = (len(voters) - 1) // 2 if has_quorum and voters else len(voters)
    for down in (seeming, unreached):
        if sum(each.ID in down or not has_started(each, peers) for each in voters) <= most:
            return down
    return set()


def spare_voters(voters: int, running: int, has_quorum: bool | None) -> int:
    """Return how many more voting members may fail before nothing can be written; negative when that has happened.

    `has_quorum` tells whether they agree on anything, None while nobody was asked: some who count for it may be out of
    our reach, and some who answer may get nothing done.
    """
    spare = running - (voters // 2 + 1)
    if has_quorum is None:
        return spare
    return max(spare, 0) if has_quorum else min(spare, -1)
