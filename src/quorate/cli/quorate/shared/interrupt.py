"""Lets a stop signal cancel a command's asyncio task, so that the command can report how far it got."""

import asyncio

from quorate.cli.framework.process import STOP_SIGNALS


def cancel_on_stop_signals(received: list[int]) -> None:
    """Make each stop signal cancel the current task, and append its number to `received`."""
    task = asyncio.current_task()
    assert task is not None

    def stop(number: int) -> None:
        received.append(number)
        task.cancel()

    for number in STOP_SIGNALS:
        asyncio.get_running_loop().add_signal_handler(number, stop, number)
