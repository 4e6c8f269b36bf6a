"""The clocks, threads, random values and child processes that the backup code uses.

Each `Store` names its host, so code that has a store needs no further argument. The archive's model supplies a subclass
that runs in virtual time. Coroutines wait with asyncio, whose time comes from the event loop.
"""

import asyncio
import random
import secrets
import select
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import suppress
from typing import Final

from quorate.client.process import in_thread
from quorate.ops.backup.objects import now_us
from quorate.ops.backup.times import WallUs

UPDATE_MS: Final = 100


class Host:
    """The real machine."""

    def now_us(self) -> WallUs:
        """Read the wall clock."""
        return now_us()

    def monotonic_ns(self) -> int:
        """Read the monotonic clock."""
        return time.monotonic_ns()

    def monotonic(self) -> float:
        """Read the monotonic clock in seconds."""
        return self.monotonic_ns() / 1e9

    def sleep(self, seconds: float) -> None:
        """Block the calling thread."""
        time.sleep(seconds)

    def random_id(self) -> str:
        """Return 12 hexadecimal digits that no other process chooses."""
        return secrets.token_hex(6)

    def uniform(self, low: float, high: float) -> float:
        """Return a random number in a range."""
        return random.uniform(low, high)

    def in_thread[*Arguments, T](self, function: Callable[[*Arguments], T], *args: *Arguments) -> Awaitable[T]:
        """Run a blocking function. It goes on if the caller is canceled."""
        return in_thread(function, *args)

    def executor(self, threads: int) -> Executor:
        """Return a new pool for concurrent requests to a store."""
        return ThreadPoolExecutor(threads)

    async def run_child(self, module: str, line: bytes, update: Callable[[], bytes]) -> tuple[int, bytes]:
        """Run a Python module, and return its exit status and its output.

        Its stdin gets `line`, and then the result of `update` every UPDATE_MS until it begins its output.
        """
        # -P keeps the working directory out of sys.path. A session of its own keeps Ctrl-C for the parent.
        # uvloop's subprocesses are not used, because they do not inherit ignored signals.
        command, pipe = [sys.executable, "-P", "-m", module], subprocess.PIPE
        child = subprocess.Popen(command, stdin=pipe, stdout=pipe, start_new_session=True)

        def exchange() -> bytes:
            assert child.stdin is not None
            assert child.stdout is not None
            output = b""
            with suppress(BrokenPipeError), child.stdin, child.stdout:
                child.stdin.write(line + b"\n" + update() + b"\n")
                child.stdin.flush()
                ended = select.poll()
                ended.register(child.stdout, select.POLLIN)
                with suppress(BrokenPipeError):  # it may have printed its output and exited just now
                    while not ended.poll(UPDATE_MS):
                        child.stdin.write(update() + b"\n")
                        child.stdin.flush()
                output = child.stdout.read()
            return output

        try:
            output = await in_thread(exchange)
        except asyncio.CancelledError:
            child.kill()
            raise
        finally:
            status = await in_thread(child.wait)
        return status, output
