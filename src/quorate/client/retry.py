"""Retries for idempotent operations, which are safe to send again even if their outcome is unknown."""

import asyncio
import math
from collections.abc import Awaitable, Callable

from quorate.client.errors import MAYBE_CODES, ClosedError, EtcdError
from quorate.client.policy import backoff_s, clock_s


def is_transient(error: EtcdError, codes: tuple[int, ...] = MAYBE_CODES) -> bool:
    """Tell whether the error is transient, so that a retry may succeed."""
    return error.code in codes and not isinstance(error, ClosedError)


async def retry_idempotent[Answer](
    call: Callable[[], Awaitable[Answer]], codes: tuple[int, ...] = MAYBE_CODES, until_s: float = math.inf
) -> Answer:
    """Retry a call on the error `codes`, until it succeeds or clock_s() reaches `until_s`. Raises EtcdError."""
    attempt = 0
    while True:
        try:
            return await call()
        except EtcdError as error:
            if not is_transient(error, codes) or clock_s() >= until_s:
                raise
        await asyncio.sleep(backoff_s(attempt))
        attempt += 1
