"""Decides whether members have the same keys, as a pure state machine. `comparer` gathers the samples.

    evidence about two members, in one attempt                              result
    ----------------------------------------------------------------------  ---------
    only one has applied entries that the leader has not committed          different
    one has a lower revision, although its applied index is not lower       different
    their hashes cover the same revision and compact revision, and differ   different
    those hashes are the same                                               equal
    anything else                                                           unknown

A difference counts only when a later attempt confirms it. Only witnesses can outvote a member: these are the voters,
except new ones, which may have copied the data that is in question.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from itertools import combinations
from typing import Final

ATTEMPTS_MAX: Final = 4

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


class Comparison:
    """One comparison, in up to ATTEMPTS_MAX attempts. The queries describe the latest attempt."""

    def __init__(self) -> None:
        self.members: list[int] = []
        self._attempts = 0
        self._suspected: set[Pair] = set()
        self._different: dict[Pair, str] = {}
        self._equal: set[Pair] = set()

    def add(self, samples: Mapping[int, Sample]) -> bool:
        """Take an attempt's samples, by member ID. Return whether the comparison is finished."""
        self.members = sorted(samples)
        self._attempts += 1
        found = {pair: _difference(samples[pair[0]], samples[pair[1]]) for pair in combinations(self.members, 2)}
        self._equal = {pair for pair, evidence in found.items() if evidence == ""}
        self._different = {pair: evidence for pair, evidence in found.items() if evidence and pair in self._suspected}
        self._suspected = (self._suspected - self._equal) | {pair for pair, evidence in found.items() if evidence}
        return len(self._equal) + len(self._different) == len(found) or self._attempts == ATTEMPTS_MAX

    def counts(self) -> dict[str, int]:
        """Return the figures for the log."""
        pairs = {"equal-pairs": len(self._equal), "different-pairs": len(self._different)}
        return {"members": len(self.members), **pairs, "attempts": self._attempts}

    def difference(self, members: Collection[int]) -> tuple[Pair, str] | None:
        """Return two of these members that differ, with the evidence."""
        return next((each for each in self._different.items() if all(one in members for one in each[0])), None)

    def agrees(self, member_id: int, witnesses: Collection[int], quorum: int) -> bool:
        """Return whether a quorum has this member's data."""
        return len(self._alike(member_id, witnesses)) >= quorum

    def outvoted(self, member_id: int, witnesses: Collection[int], quorum: int) -> str:
        """Return the evidence that a member differs from a quorum that agrees, or ""."""
        for witness in witnesses:
            pairs = [_pair(member_id, each) for each in self._alike(witness, witnesses)]
            evidence = [self._different[pair] for pair in pairs if pair in self._different]
            if len(evidence) >= quorum:
                return evidence[0]
        return ""

    def _alike(self, member_id: int, witnesses: Collection[int]) -> list[int]:
        return [each for each in witnesses if each == member_id or _pair(each, member_id) in self._equal]
