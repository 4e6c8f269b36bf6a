"""The sides of a split: two clusters that have continued one history with different data, as after a copy of a volume.

An agent that notices a split records the two writers (see `agent.rivals`). The names in each writer's heads show
where it began, and so which writers belong to which side. What both sides began from belongs to both.
"""

from collections.abc import Collection, Sequence

from quorate.ops.backup.ancestry.lineage import Lineage
from quorate.ops.backup.journal import newest_head
from quorate.ops.backup.objects import FOREVER, Segment, Snapshot, objects_named
from quorate.ops.backup.records import Head


def sides_of(heads: Sequence[Head], splits: Collection[tuple[str, str]]) -> list[Lineage]:
    """Return the sides, oldest first. `splits` are the pairs of writers that had different data."""
    lost = {writer for pair in splits for writer in pair} - {each.writer for each in heads}
    heads = [*sorted(heads, key=lambda each: each.steady_us), *[Head(writer) for writer in sorted(lost)]]
    named = _named_by(heads)
    pasts = {writer: _past(writer, named) for writer in named}

    def common(writer: str, other: str) -> int:
        """Return the revision up to which two writers have the same past."""
        return max(min(revision, pasts[other].get(each, -1)) for each, revision in pasts[writer].items())

    sides: list[Lineage] = []
    for writer in named:
        forks = [common(*pair) for pair in splits if writer in pair]
        if forks and all(writer not in each.writers for each in sides):
            writers = {each for each in named if common(writer, each) > max(forks)}
            own = [each for each in heads if each.writer in writers]
            inherited = [item for each in writers for item in named[each] if item.writer not in writers]
            sides.append(Lineage(own, writers, newest_head(own), inherited))
    return sides


def _named_by(heads: Sequence[Head]) -> dict[str, list[Snapshot | Segment]]:
    """Return for each writer, in the order of the heads, the objects of other writers that it names."""
    named: dict[str, list[Snapshot | Segment]] = {}
    for head in heads:
        items = objects_named([head.segment, head.snapshot])
        named.setdefault(head.writer, []).extend(each for each in items if each.writer != head.writer)
    return named


def _past(writer: str, named: dict[str, list[Snapshot | Segment]]) -> dict[str, int]:
    """Return the writers that a writer descends from, each with the last revision that it has inherited."""
    past, pending = {writer: FOREVER}, [writer]
    while pending:
        for item in named.get(pending.pop(), []):
            if item.revision > past.get(item.writer, -1):
                past[item.writer] = item.revision
                pending.append(item.writer)
    return past
