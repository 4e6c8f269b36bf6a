"""Mutations of the fair admission of writes."""

from __future__ import annotations

from typing import Final

from tests.mutation.fault import Edit, Fault, Seeds

_ADMISSION: Final = "server/apply/admission.py"
_SCENARIO: Final = "--scenario floods"

ADMISSION: Final = (
    Fault(
        "turn-never-ends",
        "A connection keeps its turn for as long as it has waiting writes.",
        Seeds(4, _SCENARIO),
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
        (Edit(_ADMISSION, "next(iter(flow.waiting))", "next(reversed(flow.waiting))"),),
    ),
    Fault(
        "window-stays-closed",
        "A member admits no more writes after a window of proposals was lost.",
        Seeds(10, _SCENARIO),
        (
            Edit(_ADMISSION, "(probe or self.window.is_open())", "self.window.is_open()"),
            Edit(_ADMISSION, "admitted == 0 or ", ""),
        ),
    ),
)
