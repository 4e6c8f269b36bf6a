"""Mutations of backup retention, clocks, histories and findings, which the model in `tests/sim/archive` must detect."""

from __future__ import annotations

from typing import Final

from tests.mutation.fault import ArchiveSeeds, Edit, Fault

ADMISSION: Final = "ops/backup/agent/admission.py"
MAINTENANCE: Final = "ops/backup/agent/maintenance.py"
SUCCESSION: Final = "ops/backup/succession.py"

ARCHIVE: Final = (
    Fault(
        "quiet-days-expire",
        "A snapshot expires by its own age, although its state was current for much longer.",
        ArchiveSeeds(1),
        (Edit("ops/backup/policy.py", "ages_of(snapshots, now)[1:]", "ages_of(snapshots, now)[:-1]"),),
    ),
    Fault(
        "late-snapshot-ignored",
        "Retention deletes the only changes that cover days without a snapshot.",
        ArchiveSeeds(3),
        (Edit("ops/backup/retention.py", "> head.snapshot_interval_us + LATE_US:", "< 0:"),),
    ),
    Fault(
        "lost-snapshot-forgotten",
        "Retention drops a lost snapshot from its record, so doctor stops reporting it.",
        ArchiveSeeds(72),
        (Edit("ops/backup/retention.py", "[*present, *lost]", "present"),),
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
        ArchiveSeeds(1),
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
        ArchiveSeeds(2),
        (Edit(ADMISSION, " or _against(each, position) for each", " for each"),),
    ),
    Fault(
        "copy-continues-history",
        "A copy at another address continues the history while the original is down.",
        ArchiveSeeds(1),
        (Edit(ADMISSION, "choice.has_data and seen.is_at(position.address)", "choice.has_data"),),
    ),
    Fault(
        "copy-at-same-address-admitted",
        "A copy at the original's address writes beside it.",
        ArchiveSeeds(1),
        (Edit(ADMISSION, " and tip.raft.term >= position.term", ""),),
    ),
    Fault(
        "refused-copy-waits-for-downtime",
        "A copy that was refused enters the archive when the original stops.",
        ArchiveSeeds(1),
        (Edit(ADMISSION, " and original is None", ""),),
    ),
    Fault(
        "refused-copy-restarts",
        "A restart lets a refused copy start a history while the original is down.",
        ArchiveSeeds(1),
        (Edit(ADMISSION, "[*recorded, applicant.refused.get(", "[applicant.refused.get("),),
    ),
    Fault(
        "move-stops-backups",
        "A cluster at a new address is refused.",
        ArchiveSeeds(7),
        (Edit(ADMISSION, "[*here, *takewhile(lambda each: each not in here, same_id)]", "here"),),
    ),
    Fault(
        "drill-stops-owner",
        "The refusal of a drill at another address counts against the owner.",
        ArchiveSeeds(1),
        (Edit(ADMISSION, "(not each.address or each.address in position.addresses)", "True"),),
    ),
    Fault(
        "drill-blocks-restore",
        "A refused drill looks like a rollback, so the owner does not restore itself.",
        ArchiveSeeds(1),
        (Edit(SUCCESSION, " and not is_drill", ""),),
    ),
    Fault(
        "second-release-blocks-restore",
        "The history of another address keeps the owner from restoring itself.",
        ArchiveSeeds(6),
        (Edit(SUCCESSION, "each.head.is_at(address) or not is_known", "True"),),
    ),
    Fault(
        "replaced-history-restored",
        "An empty member restores the history of its address, although a successor has replaced it.",
        ArchiveSeeds(9),
        (Edit(SUCCESSION, "other.head.replaces == last.name", "False"),),
    ),
    Fault(
        "shared-archive-unreported",
        "The metrics do not show another cluster's history.",
        ArchiveSeeds(1),
        (Edit("ops/backup/agent/survey.py", "for name in others if any(", "for name in [] if any("),),
    ),
    Fault(
        "test-restore-adopts-damage",
        "A test restore that differs from the cluster passes.",
        ArchiveSeeds(15),
        (Edit(MAINTENANCE, "if is_comparable and ", "if False and "),),
    ),
    Fault(
        "snapshot-adopts-damage",
        "A scheduled snapshot is not compared with the objects before it.",
        ArchiveSeeds(2),
        (Edit(MAINTENANCE, "hash_kv(old, compacted, scratch) == hash_kv(new, compacted, scratch)", "True"),),
    ),
    Fault(
        "unreadable-predecessor-adopts-damage",
        "A snapshot whose predecessor cannot be read is not compared with the last test restore.",
        ArchiveSeeds(2),
        (Edit(MAINTENANCE, "state_hash(new, job.state.revision, scratch) == job.state.hash", "True"),),
    ),
    Fault(
        "disputed-state-expires",
        "Retention deletes the archive's version of disputed data.",
        ArchiveSeeds(2),
        (Edit("ops/backup/catalog.py", "dict(found[:DISPUTED_MAX])", "{}"),),
    ),
    Fault(
        "disputed-changes-expire",
        "Retention keeps a disputed snapshot, but not the changes after it.",
        ArchiveSeeds(2),
        (Edit("ops/backup/retention.py", "oldest <= snapshot < base and revision", "False and revision"),),
    ),
    Fault(
        "restore-hides-disagreement",
        "A restore does not warn that the archive and the cluster have disagreed.",
        ArchiveSeeds(2),
        (Edit("ops/backup/target.py", ", *_disagreements(histories, history)]", "]"),),
    ),
    Fault(
        "acknowledged-loss-reported",
        "A lost snapshot stays reported after a person has acknowledged it.",
        ArchiveSeeds(12),
        (Edit("ops/backup/catalog.py", " - self.acknowledged", ""),),
    ),
    Fault(
        "snapshot-for-each-user",
        "Each change of users uploads the whole database.",
        ArchiveSeeds(17),
        (Edit("ops/backup/agent/upkeep.py", "AUTH_INTERVAL_S: Final = 300", "AUTH_INTERVAL_S: Final = 0"),),
    ),
)
