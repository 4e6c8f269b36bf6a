"""What `maintain` and `member` share: a session whose errors and stop signals become ExitError."""

import asyncio
import signal
from collections.abc import Awaitable, Callable

from quorate import errors
from quorate.cli.framework.process import STOP_SIGNALS
from quorate.cli.framework.program import BAD_CONNECTION, ERROR, ExitError
from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.shared.interrupt import cancel_on_stop_signals
from quorate.client.errors import EtcdError
from quorate.ops.probe.access import Access
from quorate.ops.repair.session import Session
from quorate.ops.repair.view import RepairError, UnavailableError


def in_session[Answer](access: Access, work: Callable[[Session], Awaitable[Answer]]) -> Answer:
    """Run a coroutine with a session, and return its result. Raises ExitError."""
    received: list[int] = []

    async def run() -> Answer:
        session = Session(access)
        cancel_on_stop_signals(received)
        try:
            return await work(session)
        finally:
            await session.close()

    before = {number: signal.getsignal(number) for number in STOP_SIGNALS}
    try:
        return asyncio.run(run())
    except asyncio.CancelledError:
        raise ExitError(128 + received[0], "interrupted") from None
    except RepairError as error:
        raise ExitError(BAD_CONNECTION if isinstance(error, UnavailableError) else ERROR, clean(str(error))) from None
    except EtcdError as error:
        advice = "; this command needs a user with the root role" if error.code == errors.PERMISSION_DENIED else ""
        raise ExitError(ERROR, clean(error.text) + advice) from None
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
