"""Mutations of backup retention, clocks and histories, which the model in `tests/sim/archive` must detect."""

from __future__ import annotations

from typing import Final

from tests.mutation.fault import ArchiveSeeds, Edit, Fault

ARCHIVE: Final = (
    Fault(
        "quiet-days-expire",
        "A snapshot expires by its own age, although its state was current for much longer.",
        ArchiveSeeds(4),
        (Edit("ops/backup/policy.py", "ages_of(snapshots, now)[1:]", "ages_of(snapshots, now)[:-1]"),),
    ),
    Fault(
        "late-snapshot-ignored",
        "Retention deletes the only changes that cover days without a snapshot.",
        ArchiveSeeds(2),
        (Edit("ops/backup/retention.py", "> head.snapshot_interval_us + LATE_US:", "< 0:"),),
    ),
    Fault(
        "lost-snapshot-forgotten",
        "Retention drops a lost snapshot from its record, so doctor stops reporting it.",
        ArchiveSeeds(1),
        (Edit("ops/backup/retention.py", "[*present, *history.lost_snapshots()]", "present"),),
    ),
    Fault(
        "wall-clock-expires",
        "A wall clock that is ahead is enough to expire snapshots.",
        ArchiveSeeds(1),
        (
            Edit(
                "ops/backup/policy.py",
                "min(now.wall_us - time_us, now.steady_us - each.steady_us)",
                "now.wall_us - time_us",
            ),
        ),
    ),
    Fault(
        "takeover-jump-unrecorded",
        "An agent does not notice that its clock is behind the previous agent's.",
        ArchiveSeeds(6),
        (Edit("ops/backup/clock.py", "not -TOLERANCE_US <= passed_us <= DOWNTIME_US", "passed_us > DOWNTIME_US"),),
    ),
    Fault(
        "highest-history-wins",
        "A restore takes the history with the highest number, even an abandoned one.",
        ArchiveSeeds(1),
        (Edit("ops/backup/succession.py", "(each.seen_us, history_number(each.name))", "history_number(each.name)"),),
    ),
    Fault(
        "refusal-forgotten",
        "A refused cluster enters the archive after it has compacted and restarted.",
        ArchiveSeeds(1),
        (Edit("ops/backup/agent/admission.py", " or _was_refused(last, position)", ""),),
    ),
)
