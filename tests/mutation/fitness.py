"""Mutations of the rule by which a slow leader hands over."""

from typing import Final

from tests.mutation.fault import Edit, Fault, Suite

_RULE: Final = "server/autopilot/fitness.py"
_UNIT: Final = "tests/unit/server/test_fitness.py"
_SIM: Final = "tests/sim/test_slow_leader.py"

FITNESS: Final = (
    Fault(
        "busy-leader-moves",
        "A leader that is slow only because it computes hands over.",
        Suite(f"{_UNIT} -k busy_leader"),
        (Edit(_RULE, " or waited_ns < BUSY_RATIO * self.cpu_ns:", ":"),),
    ),
    Fault(
        "throttled-leader-moves",
        "A leader that its CPU quota throttles hands over to a member with the same quota.",
        Suite(f"{_UNIT} -k all_or_most"),
        (Edit(_RULE, "return not quota or quota >= QUOTA_RATIO * own", "return True"),),
    ),
    Fault(
        "all-slow-moves",
        "A slow leader hands over although its followers are as slow.",
        Suite(f"{_SIM} -k all_disks"),
        (Edit(_RULE, " if _is_faster(windows, own, reason)]", "]"),),
    ),
    Fault(
        "moves-unlimited",
        "Leadership moves again and again if the slowness follows it.",
        Suite(f"{_UNIT} -k rate_limited"),
        (Edit(_RULE, "if not self._limit.allows(now_ns):", "if False:"),),
    ),
    Fault(
        "move-limit-forgotten",
        "A new leader does not learn that its predecessor has just moved leadership.",
        Suite(f"{_SIM} -k rate_limit"),
        (Edit("server/autopilot/leadership.py", "self._agent.moves.learn(now_ns, report.last_move)", "pass"),),
    ),
    Fault(
        "late-reports-dropped",
        "A starved leader stays, because it ignores the reports that arrive after their round.",
        Suite(f"{_SIM} -k starved"),
        (
            Edit(
                "server/autopilot/poll.py",
                "self._on_response(current, member_id, report)",
                "self._on_response(current, member_id, report if current is self.round else None)",
            ),
        ),
    ),
)
