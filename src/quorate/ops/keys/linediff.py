"""A line diff whose running time is bounded. difflib alone takes quadratic time or worse.

Lines that occur exactly once in each text, in the same order, serve as anchors (patience diff). Between anchors, the
Myers algorithm finds the fewest changes until STEPS_MAX is used up. Whatever remains then counts as changed.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from difflib import Match, SequenceMatcher
from itertools import takewhile
from typing import Any

STEPS_MAX = 300_000  # a few tenths of a second
NO_END = "\n\\ No newline at end of file"

_Pair = tuple[int, int]  # the positions of two equal lines
_Chain = Any  # a linked list: (last pair, chain of the earlier pairs), or None


def changes(old: str, new: str, context: int) -> list[str]:
    """Return the hunks of a unified diff as lines without newlines, or [] if nothing changed.

    A missing final newline is marked only if the other text has one.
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
    """Format a hunk range as "first line,count". An empty range names the line before it."""
    return str(end) if end - start == 1 else f"{start + (end > start)},{end - start}"


class _Matcher(SequenceMatcher[str]):
    def __init__(self, old: Sequence[str], new: Sequence[str]) -> None:
        super().__init__(None, old, new, autojunk=False)
        self._lines = old, new

    def get_matching_blocks(self) -> list[Match]:
        """Return the blocks of equal lines in order, followed by an empty block."""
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
    """Return the number of lines in the common prefix."""
    return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], zip(old, new, strict=False)))


def _pairs(old: Sequence[str], new: Sequence[str], begin: int, end: int) -> Iterator[_Pair]:
    """Yield the positions of matching lines, excluding the common prefix (`begin`) and suffix (`end`)."""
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
    """Return the longest sequence of lines that are unique in each text and have the same order in both."""
    once = {line for line, count in Counter(old).items() if count == 1}
    once &= {line for line, count in Counter(new).items() if count == 1}
    places = {line: at for at, line in enumerate(new) if line in once}
    ends: list[int] = []  # for each length, the earliest position in `new` at which such a sequence ends
    chains: list[_Chain] = []
    for at, line in enumerate(old):
        if line in once:
            length = bisect_left(ends, places[line])
            chain = (at, places[line]), chains[length - 1] if length else None
            ends[length : length + 1] = [places[line]]
            chains[length : length + 1] = [chain]
    return _unrolled(chains[-1] if chains else None)


def _fewest_changes(old: Sequence[str], new: Sequence[str], steps: int) -> tuple[_Chain, int]:
    """Return the lines that a minimal diff keeps, or as many as are found within `steps`, and the remaining steps.

    See Myers, "An O(ND) Difference Algorithm and Its Variations". For each number of changes, `reached` has the
    furthest point on each diagonal. A diagonal is the position in the old text minus the position in the new one.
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
    raise AssertionError("unreachable: replacing every line is always a valid diff")


def _unrolled(chain: _Chain) -> list[_Pair]:
    """Return a chain's pairs in order."""
    pairs = []
    while chain is not None:
        pair, chain = chain
        pairs.append(pair)
    return pairs[::-1]
