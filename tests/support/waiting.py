"""Helpers that wait for a condition, with a timeout."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

PAUSE_S = 0.05

Found = TypeVar("Found")


def until(condition: Callable[[], Found], limit_s: float = 30, why: object = "timed out") -> Found:
    """Poll a condition until its result is truthy, and return that result.

    On a timeout, fail with the message `why`. If `why` is a function, it is called to get the message.
    """
    deadline_s = time.monotonic() + limit_s
    while not (found := condition()):
        assert time.monotonic() < deadline_s, why() if callable(why) else why
        time.sleep(PAUSE_S)
    return found
