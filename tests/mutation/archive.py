"""Mutations of backup retention, clocks, histories and findings, which the model in `tests/sim/archive` must detect."""

from typing import Final

from tests.mutation.fault import ArchiveSeeds, Edit, Fault, Suite

ADMISSION: Final = "ops/backup/agent/admission.py"
ANCHOR: Final = "ops/backup/agent/anchor.py"
UPKEEP: Final = "ops/backup/agent/upkeep.py"
NO_ANCHOR: Final = Edit(ANCHOR, "not anchor or self._store.exists(anchor)", "True")
MAINTENANCE: Final = "ops/backup/agent/maintenance.py"
STANDBY: Final = "ops/backup/agent/standby.py"
SCENARIOS: Final = "tests/sim/test_backup_agent.py"
SUCCESSION: Final = "ops/backup/succession.py"

ARCHIVE: Final = (
    Fault(
        "quiet-days-expire",
        "A snapshot expires by its own age, although its state was current for much longer.",
        ArchiveSeeds(2),
        (Edit("ops/backup/policy.py", "ages_of(snapshots, now)[1:]", "ages_of(snapshots, now)[:-1]"),),
    ),
    Fault(
        "late-snapshot-ignored",
        "Retention deletes the only changes that cover days without a snapshot.",
        ArchiveSeeds(5),
        (Edit("ops/backup/retention.py", "> head.snapshot_interval_us + LATE_US:", "< 0:"),),
    ),
    Fault(
        "lost-snapshot-forgotten",
        "Retention drops a lost snapshot from its record, so doctor stops reporting it.",
        ArchiveSeeds(13, "--only lost_object downtime"),
        (Edit("ops/backup/retention.py", "[*present, *lost]", "present"),),
    ),
    Fault(
        "wall-clock-expires",
        "A wall clock that is ahead is enough to expire snapshots.",
        ArchiveSeeds(3),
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
        ArchiveSeeds(3),
        (Edit("ops/backup/clock.py", "not -TOLERANCE_US <= passed_us <= DOWNTIME_US", "passed_us > DOWNTIME_US"),),
    ),
    Fault(
        "highest-history-wins",
        "A restore takes the history with the highest number, even an abandoned one.",
        ArchiveSeeds(9),
        (Edit("ops/backup/succession.py", "(each.seen_us, history_number(each.name))", "history_number(each.name)"),),
    ),
    Fault(
        "late-mount-unnoticed",
        "An agent that began on the bare mount point goes on in the archive of another cluster.",
        ArchiveSeeds(1, "--only late_mount"),
        (NO_ANCHOR,),
    ),
    Fault(
        "reader-trusts-writers",
        "A restore applies the changes of any writer in the history to a snapshot.",
        ArchiveSeeds(2, "--only mixed_copy"),
        (
            Edit("ops/backup/catalog.py", "read_lineages(store, name, heads)", "[]"),
            Edit("ops/backup/ancestry/descent.py", "        if writer in self.writers:", "        if True:"),
        ),
    ),
    Fault(
        "copy-continues-snapshot",
        "A restore applies a copy's changes to a later snapshot of the original.",
        ArchiveSeeds(1, "--only cold_copy"),
        (Edit("ops/backup/ancestry/descent.py", "if item.revision >= self._snapshot.revision:", "if True:"),),
    ),
    Fault(
        "split-unnoticed",
        "Agents do not record that another writer has different data, so a restore gives the side that is ahead.",
        ArchiveSeeds(1, "--only cold_copy"),
        (Edit("ops/backup/agent/rivals.py", "not in splits and await self._differs(head)", "is None"),),
    ),
    Fault(
        "remount-unnoticed",
        "Uploads to the bare mount point count as done.",
        ArchiveSeeds(1, "--only short_absence"),
        (NO_ANCHOR,),
    ),
    Fault(
        "mount-during-admission",
        "An agent is admitted to one store, and writes its first head to another.",
        ArchiveSeeds(1, "--only late_mount"),
        (Edit("ops/backup/agent/start.py", "if names or is_other or (", "if ("),),
    ),
    Fault(
        "unlisted-snapshot-lost",
        "The agent replaces a snapshot that is only listed late.",
        ArchiveSeeds(1, "--only late_listing"),
        (Edit(UPKEEP, " and not await in_thread(store.exists, snapshot.name)", ""),),
    ),
    Fault(
        "test-restore-before-listing",
        "A test restore takes objects that are listed late for damage.",
        ArchiveSeeds(1, "--only late_listing"),
        (Edit(MAINTENANCE, "[job.snapshot, *job.recent]", "[job.snapshot]"),),
    ),
    Fault(
        "late-heads-pass-for-a-rival",
        "A restarted member takes its own heads, which are listed late, for another cluster's.",
        ArchiveSeeds(1, "--only restart_with_late_listing"),
        (Edit(ADMISSION, "first_us + lag_us", "first_us"),),
    ),
    Fault(
        "snapshot-loop",
        "Snapshots that do not help are uploaded again without a limit.",
        ArchiveSeeds(1, "--only vanishing_snapshots"),
        (Edit(UPKEEP, "self._is_limited = wait_s > 0", "self._is_limited = False"),),
    ),
    Fault(
        "auth-enable-waits",
        "The snapshot after `auth enable` waits like that of any other change of users.",
        ArchiveSeeds(1, "--only new_users"),
        (Edit(UPKEEP, "writer.lacks_auth or (", "("),),
    ),
    # admission, row 1
    Fault(
        "move-stops-backups",
        "A cluster at a new address is refused.",
        ArchiveSeeds(1, "--only move"),
        (Edit(ADMISSION, "[*here, *takewhile(lambda each: each not in here, same_id)]", "here"),),
    ),
    Fault(
        "rollback-passes-for-move",
        "A cluster that was rolled back is taken for that of an earlier history at another address.",
        ArchiveSeeds(1, "--only move rollback"),
        (Edit(ADMISSION, "takewhile(lambda each: each not in here, same_id)", "same_id"),),
    ),
    # admission, row 2
    Fault(
        "second-release-stops-restored",
        "A restored cluster is refused because another cluster writes to another history.",
        ArchiveSeeds(1, "--only drill_during_downtime"),
        (Edit(ADMISSION, "if each.name == origin)", "if False)"),),
    ),
    # admission, row 3
    Fault(
        "refusal-in-oldest-history",
        "A cluster without the data of any history is compared with the oldest one.",
        ArchiveSeeds(1, "--only restore rollback"),
        (Edit(ADMISSION, "latest(own))", "own[0])"),),
    ),
    # admission, row 4
    Fault(
        "refusal-forgotten",
        "A refused cluster enters the archive after it has compacted and restarted.",
        ArchiveSeeds(1, "--only rollback"),
        (Edit(ADMISSION, " or was_refused", ""),),
    ),
    Fault(
        "replaced-history-continued",
        "A cluster continues an earlier history at its address without the last archived change.",
        ArchiveSeeds(9, "--only move_back rollback"),
        (Edit(ADMISSION, "history in here[1:] or ", ""),),
    ),
    Fault(
        "overruled-refusal-counts",
        "A cluster that was admitted with --new-history is refused again when it moves back.",
        ArchiveSeeds(2, "--only move_back empty_cluster"),
        (Edit(ADMISSION, "last.seen_us > history.seen_us", "True"),),
    ),
    Fault(
        "drill-stops-owner",
        "The refusal of a drill at another address counts against the owner.",
        ArchiveSeeds(1, "--only drill_after_disaster"),
        (Edit(ADMISSION, "(not each.address or each.address in position.addresses)", "True"),),
    ),
    Fault(
        "clone-stops-owner",
        "The refusal of a clone at the owner's address counts against the owner.",
        ArchiveSeeds(1, "--only clone downtime"),
        (Edit(ADMISSION, "each.revision < head.revision + BUMP_MIN", "False"),),
    ),
    # admission, row 5
    Fault(
        "encryption-dropped",
        "An agent without a recipient writes plaintext to an encrypted archive.",
        Suite("tests/e2e/backup/test_continuity.py -k disable_encryption"),
        (Edit(ADMISSION, "if not self._settings.recipients and ", "if False and "),),
    ),
    # admission, row 6
    Fault(
        "refused-copy-waits-for-downtime",
        "A copy that was refused enters the archive when the original stops.",
        ArchiveSeeds(1, "--only clone"),
        (Edit(ADMISSION, "[*recorded, remembered] if", "recorded if"),),
    ),
    Fault(
        "refused-copy-restarts",
        "A restart lets a refused copy start a history while the original is down.",
        ArchiveSeeds(1, "--only clone"),
        (Edit(ADMISSION, "if remembered else recorded", "if remembered else []"),),
    ),
    Fault(
        "recovered-copy-restarts",
        "A restart lets a recovered copy at the original's address continue its history.",
        ArchiveSeeds(1, "--only clone"),
        (Edit(ADMISSION, " and each.revision < head.revision + BUMP_MIN", ""),),
    ),
    Fault(
        "recovered-copy-unrecorded",
        "The record of an earlier copy at the same address is taken for that of a recovered one.",
        ArchiveSeeds(1, "--only clone"),
        (Edit(ADMISSION, " and position.revision < r.revision + BUMP_MIN", ""),),
    ),
    Fault(
        "refused-copy-takes-old-history",
        "A refused copy passes for the cluster of an earlier history.",
        ArchiveSeeds(4, "--only move clone"),
        (Edit(ADMISSION, "_since(found or last, last)", "(found or last,)"),),
    ),
    Fault(
        "drill-waits-for-downtime",
        "A drill enters the archive although the original went on after the restore.",
        ArchiveSeeds(1, "--only drill"),
        (Edit(ADMISSION, "elif went_on_after(last, applicant.origin)", "elif False"),),
    ),
    # admission, row 7
    Fault(
        "empty-cluster-admitted",
        "An empty cluster starts a history, which the next restore would choose.",
        ArchiveSeeds(1, "--only empty_cluster"),
        (Edit(ADMISSION, "elif origin not in [each.name for each in histories]", "elif False"),),
    ),
    Fault(
        "new-history-ignored",
        "A cluster stays refused in spite of --new-history.",
        ArchiveSeeds(1, "--only empty_cluster"),
        (Edit(ADMISSION, "if applicant.new_history else", "if False else"),),
    ),
    # admission, row 8
    Fault(
        "copy-at-same-address-admitted",
        "A copy at the original's address writes at the same time as the original.",
        ArchiveSeeds(1, "--only clone"),
        (Edit(ADMISSION, " and tip.raft.term >= position.term", ""),),
    ),
    Fault(
        "drill-admitted",
        "A restored cluster starts a history while the original is writing.",
        ArchiveSeeds(1, "--only drill"),
        (Edit(ADMISSION, " and not is_written(history)", ""),),
    ),
    # admission, row 9
    Fault(
        "restart-starts-history",
        "Each start of an agent begins a new history.",
        ArchiveSeeds(1, "--only move"),
        (Edit(ADMISSION, "choice.has_data and seen.is_at(position.address)", "False"),),
    ),
    # admission, row 10
    Fault(
        "copy-continues-history",
        "A copy at another address continues the history while the original is down.",
        ArchiveSeeds(1, "--only drill_during_downtime"),
        (Edit(ADMISSION, "choice.has_data and seen.is_at(position.address)", "choice.has_data"),),
    ),
    # succession, row 1
    Fault(
        "replaced-history-restored",
        "An empty member restores the history of its address, although the archive has a later one.",
        ArchiveSeeds(1, "--only move_back"),
        (
            Edit(
                SUCCESSION, "last, usable = latest(histories)", "last, usable = latest(at_address(histories, address))"
            ),
        ),
    ),
    Fault(
        "second-release-restored",
        "An empty member restores the later history of a copy at another address.",
        ArchiveSeeds(1, "--only drill_during_downtime"),
        (Edit(SUCCESSION, "each.head.is_at(address) or not is_known", "True"),),
    ),
    Fault(
        "history-without-snapshot-skipped",
        "An empty member restores an earlier history, because the latest has no snapshot.",
        ArchiveSeeds(1, "--only move_without_snapshot"),
        (
            Edit(
                SUCCESSION,
                "last, usable = latest(histories)",
                "last, usable = latest([each for each in histories if each.snapshots])",
            ),
        ),
    ),
    Fault(
        "wall-clock-orders-histories",
        "A wrong clock makes an earlier history the latest.",
        ArchiveSeeds(1, "--only move_back"),
        (Edit(SUCCESSION, "(each.seen_us, history_number(each.name))", "each.head.time_us"),),
    ),
    # succession, row 2
    Fault(
        "concurrent-history-restored",
        "An empty member chooses between two clusters that ran at its address.",
        ArchiveSeeds(1, "--only drill_during_downtime"),
        (Edit(SUCCESSION, "elif usable and len(", "elif False and len("),),
    ),
    # succession, row 3
    Fault(
        "abandoned-state-restored",
        "An empty member restores the state that a rollback has abandoned.",
        ArchiveSeeds(1, "--only rollback"),
        (Edit(SUCCESSION, ":= newer_cluster(last, address)", ':= ""'),),
    ),
    Fault(
        "drill-blocks-restore",
        "A refused drill looks like a rollback, so the owner does not restore itself.",
        ArchiveSeeds(1, "--only drill_after_disaster"),
        (Edit(SUCCESSION, "if is_in_place and ", "if "),),
    ),
    # The main loop
    Fault(
        "both-followers-stand-by",
        "Of two followers that took over together, each stands by as soon as it sees the other.",
        Suite(f"{SCENARIOS} -k took_over_together"),
        (Edit(STANDBY, "CHANGES_TO_YIELD: Final = 3", "CHANGES_TO_YIELD: Final = 1"),),
    ),
    Fault(
        "leader-change-polled",
        "A new leader's agent notices its role only at its next poll.",
        Suite(f"{SCENARIOS} -k follows_the_leader"),
        (Edit("ops/backup/agent/agent.py", "self._standby.leader_changed.set()", "pass"),),
    ),
    Fault(
        "silent-agent-not-replaced",
        "No follower takes over from an agent that is paused or whose store hangs.",
        Suite(f"{SCENARIOS} -k leaders_agent_cannot"),
        (Edit(STANDBY, ">= changed_s + patience_s", "< 0"),),
    ),
    # Findings and snapshots
    Fault(
        "shared-archive-unreported",
        "The metrics do not show another cluster's history.",
        ArchiveSeeds(8),
        (Edit("ops/backup/agent/survey.py", "for name in others if any(", "for name in [] if any("),),
    ),
    Fault(
        "test-restore-adopts-damage",
        "A test restore that differs from the cluster passes.",
        ArchiveSeeds(2),
        (Edit(MAINTENANCE, "if found != job.hash", "if False"),),
    ),
    Fault(
        "snapshot-adopts-damage",
        "A scheduled snapshot is not compared with the objects before it.",
        ArchiveSeeds(2),
        (Edit(MAINTENANCE, "expected == hash_kv(new.records, new.revision, compacted, scratch)", "True"),),
    ),
    Fault(
        "unreadable-predecessor-adopts-damage",
        "A snapshot whose predecessor cannot be read is not compared with the last test restore.",
        ArchiveSeeds(13),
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
        ArchiveSeeds(19),
        (Edit("ops/backup/catalog.py", " - self.acknowledged", ""),),
    ),
    Fault(
        "snapshot-for-each-user",
        "Each change of users uploads the whole database.",
        Suite(f"{SCENARIOS} -k users_that_change"),
        (Edit("ops/backup/agent/snapshot_limit.py", "AUTH_INTERVAL_S: Final = 300", "AUTH_INTERVAL_S: Final = 0"),),
    ),
)
