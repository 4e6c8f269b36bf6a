"""Mutations of the rules for damaged, reverted, copied and moved volumes: one for each rule."""

from __future__ import annotations

from typing import Final

from tests.mutation.fault import Edit, Fault, Seeds, Suite

_DECISIONS: Final = "auto_membership/decisions.py"
_STARTUP: Final = "auto_membership/startup.py"
_REPAIR: Final = "auto_membership/repair.py"
_PRESENCE: Final = "auto_membership/presence.py"
_FILES: Final = "auto_membership/damaged_files.py"
_RULES: Final = Suite("tests/unit/auto_membership/test_repair_decisions.py")


def _seeds(found: int, faults: str) -> Seeds:
    return Seeds(found, f"--scenario disk-loss --members 3 --faults {faults}")


def _test(words: str) -> Suite:
    return Suite(f"tests/sim/test_bad_volumes.py -k {words}")


def _fault(name: str, description: str, finder: Seeds | Suite, path: str, before: str, after: str) -> Fault:
    return Fault(name, description, finder, (Edit(path, before, after),))


VOLUMES: Final = (
    # -- Damage
    _fault(
        "damaged-counts-as-empty", "Empty members found a cluster although a damaged member has data.",
        _test("never_found"),
        _REPAIR, "self._begin_without_raft(DAMAGED)", "self._file.save(State()); self._empty.begin()",
    ),
    _fault(
        "files-moved-before-removal", "A damaged member moves its files aside before a quorum has removed its ID.",
        _seeds(1, "damage-db"),
        _DECISIONS, "asked and any(report.caller_removed for report in peers.values())", "asked",
    ),
    _fault(
        "damaged-files-deleted", "A repair deletes the damaged files.",
        _seeds(1, "damage-db"),
        _FILES, "self._disk.rename(path, path + suffix)", "self._disk.remove_tree(path)",
    ),
    _fault(
        "interrupted-move-forgotten", "A member that has moved half of its files does not continue after a crash.",
        _test("power_cut"),
        _REPAIR, "if not self._files.is_moving(self._file.state.replacing):", "if True:",
    ),
    _fault(
        "revert-forgotten", "A reverted member exits at every start.",
        _seeds(11, "revert"),
        _REPAIR, "elif finding == quarantine.REVERTED:", "elif False:",
    ),
    _fault(
        "successor-ignored", "A volume that is reverted to a replaced ID stays out.",
        _test("replaced_id"),
        _REPAIR, "elif phase == REMOVED and has_successor(self._rounds.report(), reports):", "elif False:",
    ),
    _fault(
        "replaced-without-room", "A damaged member is replaced although its disk cannot hold a second copy.",
        _test("waits_for_room"),
        _FILES, "free_space(path) < needed", "free_space(path) < 0",
    ),
    _fault(
        "replaced-twice-a-day", "A member with a faulty disk is replaced again and again.",
        _test("waits_for_room"),
        _FILES, "SECOND) < REPEAT_NS", "SECOND) < 0",
    ),
    _fault(
        "replaced-by-another-history", "A damaged member gives up its files to a cluster with another history.",
        _RULES, _DECISIONS, "if not differ(own.history, report.history)", "if True",
    ),
    _fault(
        "replaced-despite-second-process", "The leader removes an ID under which another process still acts.",
        _RULES, _DECISIONS, "if old.id in heard:", "if False:",
    ),
    _fault(
        "replaced-two-at-a-time", "The leader removes a damaged member while another one is still a learner.",
        _RULES, _DECISIONS, "if joining else objection(old.id)", "if False else objection(old.id)",
    ),
    _fault(
        "replaced-while-voters-differ", "The leader removes a damaged member although the other voters differ.",
        _test("other_voters_differ"),
        "auto_membership/admission.py", "self._server.autopilot.comparer.check_voters(member_id)", '""',
    ),
    _fault(
        "diverged-member-replaced", "A diverged member is replaced automatically once its files are damaged.",
        _test("keeps_its_data"),
        _REPAIR, "if finding == quarantine.DIVERGED:", "if False:",
    ),
    # -- Copies
    _fault(
        "copy-dials-before-check", "A copy connects to the peers before it has asked its registered URL.",
        _seeds(11, "clone"),
        _PRESENCE, "| None = []", "| None = None",
    ),
    _fault(
        "copy-forgotten", "A copy takes its original's place when that is down.",
        _test("copy_stays_out"),
        _REPAIR, "if finding == quarantine.COPY:", "if False:",
    ),
    _fault(
        "own-answer-taken-for-original", "A member does not recognize its own response.",
        _RULES, _DECISIONS, "not is_at_home(own, registered, reports) and ", "",
    ),
    # -- Moves
    _fault(
        "move-without-quorum", "One member's settings suffice to change an address.",
        _RULES, _DECISIONS, "if 2 * count > len(voters) and", "if",
    ),
    _fault(
        "move-despite-old-address", "A member is followed to a new address while it answers at the old one.",
        _RULES, _DECISIONS, "claimed and not _answers_at(member.peer_urls, member.id, own, reports)", "claimed",
    ),
    _fault(
        "original-follows-copies", "A member that has not moved dials the copies of its peers.",
        _RULES, _DECISIONS, "if agreed.get(own.member_id, own.peer_urls) != own.peer_urls:", "if False:",
    ),
    _fault(
        "update-by-hand-undone", "The leader reverts a `member update` that precedes the move.",
        _test("by_hand"),
        _PRESENCE, "urls != self._file.state.peer_urls and ", "",
    ),
    _fault(
        "moved-majority-dials-originals", "After a restart, a moved majority dials a member at its old address.",
        _test("moved_majority"),
        _STARTUP, "old.initial_cluster, old.outdated", "old.initial_cluster, []",
    ),
    _fault(
        "swap-never-corrected", "Members that have swapped their addresses keep their old entries.",
        _seeds(1, "move"),
        _DECISIONS, "return parked[0] if parked else None", "return None",
    ),
    _fault(
        "stale-entry-counts", "An entry that `member update` has overtaken cuts its member off after a later move.",
        _test("overtaken"),
        _DECISIONS, "if urls != sorted(matched.get(name, []))}", "}",
    ),
    _fault(
        "moved-majority-answers-originals", "A moved majority admits or replaces a member at an old address.",
        _test("moved_majority"),
        _PRESENCE, "if not self._shunned().isdisjoint(caller.peer_urls):", "if False:",
    ),
)  # fmt: skip
