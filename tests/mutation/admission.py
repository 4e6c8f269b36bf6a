"""Mutations of the fair admission of writes."""

from typing import Final

from tests.mutation.fault import Edit, Fault, Seeds

_ADMISSION: Final = "server/apply/admission.py"
_WINDOW: Final = "server/apply/window.py"
_SCENARIO: Final = "--scenario floods"
_NEVER_OVERDUE: Final = Edit(_ADMISSION, "if overdue is not None and", "if overdue is not None and not self._fair and")

ADMISSION: Final = (
    Fault(
        "turn-never-ends",
        "A connection keeps its turn for as long as it has waiting writes.",
        Seeds(12, _SCENARIO),
        (Edit(_ADMISSION, "self._flows.move_to_end(flow.client)", "pass"),),
    ),
    Fault(
        "reserve-overtakes",
        "A small write uses the reserve although earlier writes of its connection wait.",
        Seeds(3, _SCENARIO),
        (Edit(_ADMISSION, "if flow.cost == 0 and cost <=", "if cost <="),),
    ),
    Fault(
        "newest-admitted-first",
        "A connection's waiting writes are admitted in reverse order.",
        Seeds(1, _SCENARIO),
        (Edit(_ADMISSION, "next(iter(self.waiting))", "next(reversed(self.waiting))"),),
    ),
    Fault(
        "window-stays-closed",
        "A member admits no more writes after a window of proposals was lost.",
        Seeds(4, _SCENARIO),
        (
            _NEVER_OVERDUE,
            Edit(_ADMISSION, "admitted == 0 or ", ""),
        ),
    ),
    Fault(
        "unbounded-admission",
        "As in 0.3.0, waits have no bound, other members' entries do not count, and a stalled window is only probed.",
        Seeds(16, "--scenario harm"),
        (
            _NEVER_OVERDUE,
            Edit(_WINDOW, "self._foreign_bytes += min(cost, self._smallest)", "pass"),
            Edit(
                _ADMISSION,
                "while self.contended and self._has_capacity(",
                "probe = vars(self).pop('probe', False)\n        while self.contended and self._has_capacity(probe or ",
            ),
            Edit(
                "server/apply/proposals.py",
                "self.admission.forget_idle()",
                "self.admission.forget_idle(); self.admission.probe = not self.queue and "
                "self._loop.monotonic_ns() - self._window._round_ns > 2 * self._window._target_ns()",
            ),
        ),
    ),
)
