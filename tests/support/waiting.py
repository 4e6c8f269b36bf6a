"""Helpers that wait for a condition, with a timeout."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

PAUSE_S = 0.05

Found = TypeVar("Found")


def until(condition: Callable[[], Found], limit_s: float = 30, why: object = "it does not come") -> Found:
    """Wait until a condition is true, and return what it gives; `why` is said, or asked if it is a function, if not."""
    end_s = time.monotonic() + limit_s
    while not (found := condition()):
        assert time.monotonic() < end_s, why() if callable(why) else why
        time.sleep(PAUSE_S)
    return found
