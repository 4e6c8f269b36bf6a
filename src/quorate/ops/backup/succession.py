"""Which history of an archive is the current one.

The highest number can be an abandoned restore or a drill, and wall-clock times can be wrong. The evidence is the steady
time, which each agent continues from the latest of all histories.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.ops.backup.catalog import History
from quorate.ops.backup.clock import TOLERANCE_US
from quorate.ops.backup.objects import DAY_US, history_cluster, history_number, show_time
from quorate.ops.backup.records import Refusal

SETTLED_US: Final = DAY_US  # of two histories that overlapped, one that went on this much longer is the current one


def latest(histories: Sequence[History]) -> History:
    """Return the history that was written last."""
    return max(histories, key=lambda each: (each.seen_us, history_number(each.name)))


def contenders(histories: Sequence[History]) -> list[History]:
    """Return the latest history, and those whose clusters were running beside its cluster until recently."""
    last = latest(histories)
    return [h for h in histories if h is last or (_overlaps(h, last) and last.seen_us - h.seen_us < SETTLED_US)]


def _overlaps(other: History, history: History) -> bool:
    """Return whether `other` went on after `history` had begun or, if `other` is younger, had taken its place again."""
    begun_us = history.begun_us
    is_younger = history_number(other.name) > history_number(history.name)
    return other.seen_us > (max(history.head.resumed_us, begun_us) if is_younger else begun_us)


def doubts(histories: Sequence[History], chosen: History) -> list[str]:
    """Return why the newest state of a history may not be the state that was lost."""
    found = [str(each) for each in chosen.refusals]
    others = [each for each in histories if each is not chosen and each.snapshots]
    # A young history may be a restore of the wrong point, or an empty cluster.
    replaced = latest(others) if others and chosen.seen_us - chosen.begun_us < SETTLED_US else None
    for other in histories:
        if other.seen_us > chosen.seen_us and not other.snapshots:
            found.append(f"the newest history, {other.name}, has no snapshot, so this is the state of {chosen.name}")
        elif other in others and (other in (replaced, histories[-1]) or _overlaps(other, chosen)):
            found.append(
                f"this is the state of the history {chosen.name}, which was written last; for {other.name}, which "
                f"was written until {show_time(other.head.time_us)}, add --history={history_number(other.name)}"
            )
    return found


def conflicts(histories: Sequence[History]) -> list[str]:
    """Return the signs that more than one cluster uses an archive."""
    found = [str(each) for each in latest(histories).refusals]
    if len(names := [each.name for each in contenders(histories) if each.snapshots]) > 1:
        found.append(f"the histories {', '.join(names)} were written at the same time, so a restore needs --history")
    return found


def rollback(history: History) -> Refusal | None:
    """Return the sign that the history's cluster went on from an earlier state, so that its newest is abandoned."""
    cluster_id = f"{history_cluster(history.name):x}"
    for each in history.refusals:
        is_new_cluster = each.revision <= 1 or len({each.history_id, history.head.history_id} - {""}) > 1
        if each.cluster_id == cluster_id and not is_new_cluster:
            return each
    return None


def origin_text(histories: Sequence[History], restored: str) -> str:
    """Return what a restored member records: its history's name, and on a second line how far the archive had got."""
    last = latest(histories)
    return f"{restored}\n{last.revision} {last.seen_us}"


def went_on_after(histories: Sequence[History], origin: str) -> bool:
    """Return whether an archived cluster was running after a restore, which was therefore a drill or was abandoned."""
    numbers = [int(word) for word in origin.split() if word.isdecimal()]
    if len(numbers) != 2:  # earlier versions recorded only the name
        return False
    last = latest(histories)
    return last.revision > numbers[0] or last.seen_us > numbers[1] + TOLERANCE_US
