"""What has changed between two texts, line by line, in time that grows with their length and no faster.

Lines that each text has once stand for each other, as far as they come in the same order. Between two of those the
fewest changes are looked for, until STEPS_MAX is spent: what is left then counts as changed altogether. difflib alone
takes the square of the number of lines, or more.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from difflib import Match, SequenceMatcher
from itertools import takewhile
from typing import Any

STEPS_MAX = 300_000  # some tenths of a second
NO_END = "\n\\ No newline at end of file"

_Pair = tuple[int, int]  # the places of two lines that are alike
_Chain = Any  # (the last pair, the chain of those before it), or None


def changes(old: str, new: str, context: int) -> list[str]:
    """Return the hunks of a unified diff, as lines without their ends; [] for nothing.

    That the last line has no end is told where the other text's has one.
    """
    before, after = old.splitlines(), new.splitlines()
    for text, other, itself in ((old, new, before), (new, old, after)):
        if text and not text.endswith("\n") and other.endswith("\n"):
            itself[-1] += NO_END
    lines = []
    for group in _Matcher(before, after).get_grouped_opcodes(context):
        (_, old_start, _, new_start, _), (_, _, old_end, _, new_end) = group[0], group[-1]
        lines.append(f"@@ -{_span(old_start, old_end)} +{_span(new_start, new_end)} @@")
        for kind, start, end, new_start, new_end in group:
            if kind == "equal":
                lines += [" " + line for line in before[start:end]]
            else:
                lines += ["-" + line for line in before[start:end]]
                lines += ["+" + line for line in after[new_start:new_end]]
    return "\n".join(lines).split("\n") if lines else []


def _span(start: int, end: int) -> str:
    """Return the first line and their number; for none, the line before."""
    return str(end) if end - start == 1 else f"{start + (end > start)},{end - start}"


class _Matcher(SequenceMatcher[str]):
    def __init__(self, old: Sequence[str], new: Sequence[str]) -> None:
        super().__init__(None, old, new, autojunk=False)
        self._lines = old, new

    def get_matching_blocks(self) -> list[Match]:
        """Return which lines are alike, in their order; an empty block ends them."""
        old, new = self._lines
        begin = _common(old, new)
        end = _common(old[begin:][::-1], new[begin:][::-1])
        blocks = [[0, 0, begin]]
        for at_old, at_new in _pairs(old, new, begin, end):
            last_old, last_new, size = blocks[-1]
            if (at_old - last_old, at_new - last_new) == (size, size):
                blocks[-1][2] += 1
            else:
                blocks.append([at_old, at_new, 1])
        blocks += [len(old) - end, len(new) - end, end], [len(old), len(new), 0]
        return [Match(*block) for block in blocks]


def _common(old: Sequence[str], new: Sequence[str]) -> int:
    """Return how many lines the texts begin with alike."""
    return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], zip(old, new, strict=False)))


def _pairs(old: Sequence[str], new: Sequence[str], begin: int, end: int) -> Iterator[_Pair]:
    """Yield the places of lines that are alike, without those at the texts' common begin and end."""
    shared = set(old[begin : len(old) - end]) & set(new[begin : len(new) - end])
    old_places = [at for at in range(begin, len(old) - end) if old[at] in shared]
    new_places = [at for at in range(begin, len(new) - end) if new[at] in shared]
    old, new = [old[at] for at in old_places], [new[at] for at in new_places]
    steps = STEPS_MAX
    old_start = new_start = 0
    for old_end, new_end in [*_unique(old, new), (len(old), len(new))]:
        chain, steps = _fewest_changes(old[old_start:old_end], new[new_start:new_end], steps)
        for at_old, at_new in _unrolled(chain):
            yield old_places[old_start + at_old], new_places[new_start + at_new]
        old_start, new_start = old_end, new_end


def _unique(old: Sequence[str], new: Sequence[str]) -> list[_Pair]:
    """Return the most lines that each text has once, and both in the same order."""
    once = {line for line, count in Counter(old).items() if count == 1}
    once &= {line for line, count in Counter(new).items() if count == 1}
    places = {line: at for at, line in enumerate(new) if line in once}
    ends: list[int] = []  # for each length, how early in the new text so many lines can end; and these lines
    chains: list[_Chain] = []
    for at, line in enumerate(old):
        if line in once:
            length = bisect_left(ends, places[line])
            chain = (at, places[line]), chains[length - 1] if length else None
            ends[length : length + 1] = [places[line]]
            chains[length : length + 1] = [chain]
    return _unrolled(chains[-1] if chains else None)


def _fewest_changes(old: Sequence[str], new: Sequence[str], steps: int) -> tuple[_Chain, int]:
    """Return the lines that stay when the fewest change, or what is found of them in so many steps; and the steps left.

    After Myers, "An O(ND) Difference Algorithm and Its Variations": with each further change, how far one gets on each
    diagonal, where a line's place in the old text less that in the new one is the same.
    """
    reached: dict[int, tuple[int, _Chain]] = {1: (0, None)}
    for changed in range(len(old) + len(new) + 1):
        for diagonal in range(-changed, changed + 1, 2):
            adds = diagonal == -changed or (diagonal != changed and reached[diagonal - 1][0] < reached[diagonal + 1][0])
            at, chain = reached[diagonal + 1 if adds else diagonal - 1]
            at += not adds
            while at < len(old) and at - diagonal < len(new) and old[at] == new[at - diagonal]:
                chain = (at, at - diagonal), chain
                at += 1
                steps -= 1
            reached[diagonal] = at, chain
            steps -= 1
            if steps <= 0 or (at >= len(old) and at - diagonal >= len(new)):
                return chain, steps
    raise AssertionError("all lines can be changed")


def _unrolled(chain: _Chain) -> list[_Pair]:
    """Return a chain's pairs, the first one first."""
    pairs = []
    while chain is not None:
        pair, chain = chain
        pairs.append(pair)
    return pairs[::-1]
