"""Decides whether members have the same keys, as a pure state machine, for the leader and the initial check.

    evidence about two members, in one attempt                              result
    ----------------------------------------------------------------------  ---------
    only one has applied entries that the leader has not committed          different
    one has a lower revision, although its applied index is not lower       different
    their hashes cover the same revision and compact revision, and differ   different
    those hashes are the same                                               equal
    anything else                                                           unknown

A difference counts only when a later attempt confirms it.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from itertools import combinations
from typing import Final

ATTEMPTS_MAX: Final = 4
UPSTREAM_HASH_BYTES: Final = 100_000_000  # upstream etcd does not write while it hashes, so it is never asked for more

Pair = tuple[int, int]
"""Two member IDs, ascending."""


@dataclass
class Sample:
    """What is known about one member's data in one attempt."""

    applied_index: int = 0  # 0 if it is unknown at which index the member had `revision`
    revision: int = 0
    covered: tuple[int, int] | None = None  # the revision and the compact revision of `hash`, if there is one
    hash: int = 0
    ahead: bool = False  # of the leader's commit index, as after a revert of a quorum's volumes


def _difference(one: Sample, other: Sample) -> str | None:
    """Return the evidence that two members differ, "" if they are equal, or None if that is unknown."""
    if one.ahead != other.ahead:
        return "one has applied Raft entries that the leader has not committed"
    for low, high in ((one, other), (other, one)):
        if low.revision < high.revision and low.applied_index >= high.applied_index > 0:
            return (
                f"revision {low.revision} at Raft index {low.applied_index}, "
                f"and revision {high.revision} at index {high.applied_index}"
            )
    if one.covered is None or one.covered != other.covered:
        return None
    return "" if one.hash == other.hash else f"different hashes at revision {one.covered[0]}"


def _pair(one: int, other: int) -> Pair:
    return min(one, other), max(one, other)


def equal_to(samples: Mapping[int, Sample], member_id: int, members: Collection[int]) -> list[int]:
    """Return those of `members` that are known to have a member's data. That includes the member itself."""
    own = samples.get(member_id, Sample())
    return [each for each in members if each == member_id or _difference(own, samples.get(each, Sample())) == ""]


def agrees(samples: Mapping[int, Sample], member_id: int, voters: Collection[int], quorum: int) -> bool:
    """Return whether a quorum has a member's data."""
    return len(equal_to(samples, member_id, voters)) >= quorum


def any_differ(samples: Mapping[int, Sample]) -> bool:
    """Return whether there is evidence of a difference, confirmed or not."""
    return any(_difference(one, other) for one, other in combinations(samples.values(), 2))


class Comparison:
    """One comparison, in up to ATTEMPTS_MAX attempts. The queries describe the latest attempt."""

    def __init__(self) -> None:
        self.samples: Mapping[int, Sample] = {}
        self._attempts = 0
        self._suspected: set[Pair] = set()
        self._different: dict[Pair, str] = {}
        self._equal: set[Pair] = set()

    def add(self, samples: Mapping[int, Sample]) -> bool:
        """Take an attempt's samples, by member ID. Return whether the comparison is finished."""
        self.samples = samples
        self._attempts += 1
        found = {pair: _difference(samples[pair[0]], samples[pair[1]]) for pair in combinations(sorted(samples), 2)}
        self._equal = {pair for pair, evidence in found.items() if evidence == ""}
        self._different = {pair: evidence for pair, evidence in found.items() if evidence and pair in self._suspected}
        self._suspected = (self._suspected - self._equal) | {pair for pair, evidence in found.items() if evidence}
        return len(self._equal) + len(self._different) == len(found) or self._attempts == ATTEMPTS_MAX

    def counts(self) -> dict[str, int]:
        """Return the figures for the log."""
        pairs = {"equal-pairs": len(self._equal), "different-pairs": len(self._different)}
        return {"members": len(self.samples), **pairs, "attempts": self._attempts}

    def difference(self, members: Collection[int]) -> tuple[Pair, str] | None:
        """Return two of these members that differ, with the evidence."""
        return next((each for each in self._different.items() if all(one in members for one in each[0])), None)

    def outvoted(self, member_id: int, voters: Collection[int], quorum: int) -> str:
        """Return the evidence that a member differs from a quorum that agrees, or ""."""
        for voter in voters:
            pairs = [_pair(member_id, each) for each in equal_to(self.samples, voter, voters)]
            evidence = [self._different[pair] for pair in pairs if pair in self._different]
            if len(evidence) >= quorum:
                return evidence[0]
        return ""
