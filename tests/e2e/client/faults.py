"""Compares how the watches, locks and reads of Python clients for etcd behave under faults (`make client-faults`).

The script prints a Markdown table, in which each cell is one run against a new member. The first argument is the kind
of member ("upstream" or "quorate"). Further arguments name the clients to compare; the default is all clients. The exit
status is 1 unless Quorate's client behaves correctly in every row.

CLIENTS is a directory with a subdirectory for each client that pip could install. The environment variable ROWS selects
table rows by name prefix, for example "lock".
"""

import asyncio
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

from quorate.client import Client
from tests.e2e.client.programs import READS, TTL_S, WORK_S
from tests.support.oracle import ROOT, Member
from tests.support.tcp_proxy import Proxy

CLIENTS = Path(os.environ.get("CLIENTS", "clients"))
EVENTS = 1000
QUIET_S = 6.0  # a program that prints nothing for this long is considered stuck


class Program:
    """A running program from `programs.py`, and its output lines."""

    def __init__(self, client: str, what: str, endpoints: str) -> None:
        paths = [str(ROOT / "src"), str(ROOT)] if client == "quorate" else [str(CLIENTS / client), str(ROOT)]
        self.process = subprocess.Popen(
            [sys.executable, "-m", "tests.e2e.client.programs", client, what, endpoints],
            env={**os.environ, "PYTHONPATH": ":".join(paths), "GRPC_VERBOSITY": "NONE"},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.lines: list[str] = []
        self._reading = asyncio.get_running_loop().run_in_executor(None, self._read)

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.lines.append(line.strip())

    async def wait_started(self, limit_s: float = 60.0) -> bool:
        """Wait for the first output line. Return False if the program exits first, or on timeout."""
        until_s = time.monotonic() + limit_s
        while not self.lines and self.process.poll() is None and time.monotonic() < until_s:
            await asyncio.sleep(0.01)
        return bool(self.lines)

    async def wait(self, lines: int) -> bool:
        """Wait for this many output lines. Return False if the program exits or stops printing first."""
        seen, since_s = -1, time.monotonic()
        while len(self.lines) < lines:
            if len(self.lines) != seen:
                seen, since_s = len(self.lines), time.monotonic()
            if self.process.poll() is not None or time.monotonic() - since_s > QUIET_S * 2:
                return False
            await asyncio.sleep(0.01)
        return True

    async def end(self) -> str:
        """Kill the program. If it had already exited, return the last line of its stderr."""
        ended = self.process.poll() is not None
        self.process.kill()
        self.process.wait()
        await self._reading
        assert self.process.stderr is not None
        last_lines = self.process.stderr.read().strip().splitlines()[-1:]
        return (last_lines[0] if last_lines else "no error output") if ended else ""


async def watch(name: str, member: Member, fault: Callable[[int, Client, Proxy], Awaitable[None]]) -> str:
    """Write keys while injecting faults, and report how many events the watch received."""
    proxy = await Proxy(member.client_port).start()
    program = Program(name, "watch", proxy.endpoint)
    try:
        if not await program.wait_started():
            return "does not begin: " + (await program.end())[:60]
        # Give the program time to create its watch, because some client libraries cannot report when that is done.
        await asyncio.sleep(0.5)
        async with Client(member.endpoint, timeout_s=30) as writer:
            for number in range(EVENTS):
                await writer.put(f"w/{number:05}", "x")
                await fault(number, writer, proxy)
        complete = await program.wait(1 + EVENTS)
        await asyncio.sleep(0.2)
        seen = program.lines[1:]
        error_line = await program.end()
        if complete and seen == sorted(set(seen)):
            return "all events, once, in order"
        if error_line:
            return f"ends after {len(seen)} of {EVENTS}, and says so"
        if seen and seen[-1] == f"w/{EVENTS - 1:05}":
            return f"**loses {EVENTS - len(set(seen))} of {EVENTS} silently**"
        return f"**hangs after {len(seen)} of {EVENTS}**"
    finally:
        await program.end()
        await proxy.close()


async def watch_cuts(name: str, member: Member) -> str:
    """A watch whose connection is cut ten times."""

    async def fault(number: int, _: Client, proxy: Proxy) -> None:
        if number % 100 == 50:
            proxy.cut(reset=number % 200 == 50)

    return await watch(name, member, fault)


async def watch_restart(name: str, member: Member) -> str:
    """A watch on a member that is killed and then restarted."""

    async def fault(number: int, _: Client, __: Proxy) -> None:
        if number == EVENTS // 2:
            await asyncio.to_thread(member.stop, signal.SIGKILL)
            await asyncio.to_thread(member.start)

    return await watch(name, member, fault)


async def watch_compaction(name: str, member: Member) -> str:
    """A watch that is disconnected during a compaction. It misses events, and must report an error."""

    async def fault(number: int, writer: Client, proxy: Proxy) -> None:
        if number == 500:
            proxy.refusing = True
            proxy.cut()
        elif number == 700:
            await writer.compact((await writer.put("elsewhere", "x")).header.revision)
            proxy.refusing = False

    return await watch(name, member, fault)


async def lock(name: str, member: Member, fault: Callable[[Program, Proxy, Client], Awaitable[None]]) -> str:
    """Inject a fault while one program holds a lock and another program waits for the lock.

    Report for how long both programs held the lock at the same time.
    """
    proxy = await Proxy(member.client_port).start()
    first = Program(name, "lock", proxy.endpoint)
    second = None
    try:
        if not await first.wait_started():
            return "does not begin: " + (await first.end())[:60]
        second = Program(name, "lock", member.endpoint)
        await asyncio.sleep(1.0)
        async with Client(member.endpoint) as client:
            await fault(first, proxy, client)
        if not await second.wait_started():
            error_line = await second.end()
            return f"the waiter fails ({error_line[:60]})" if error_line else "the waiter never gets the lock"
        while first.process.poll() is None and time.monotonic() - float(first.lines[-1]) < QUIET_S:
            await asyncio.sleep(0.1)
        overlap_s = float(first.lines[-1]) - float(second.lines[0])
        return "one at a time" if overlap_s <= 0 else f"**two holders for {overlap_s:.1f} s**"
    finally:
        await first.end()
        if second is not None:
            await second.end()
        await proxy.close()


async def lock_undisturbed(name: str, member: Member) -> str:
    """A lock that is held for longer than its TTL."""

    async def fault(first: Program, _: Proxy, __: Client) -> None:
        while time.monotonic() - float(first.lines[0]) < TTL_S + 2:
            await asyncio.sleep(0.1)

    assert WORK_S > TTL_S + 2
    return await lock(name, member, fault)


async def lock_stopped(name: str, member: Member) -> str:
    """A lock whose holder is stopped (SIGSTOP) for longer than its TTL."""

    async def fault(first: Program, _: Proxy, __: Client) -> None:
        first.process.send_signal(signal.SIGSTOP)
        await asyncio.sleep(TTL_S + 2)
        first.process.send_signal(signal.SIGCONT)

    return await lock(name, member, fault)


async def lock_revoked(name: str, member: Member) -> str:
    """A lock whose holder's lease is revoked."""

    async def fault(_: Program, __: Proxy, client: Client) -> None:
        found = await client.range("", prefix=True, order="ascend", sort_by="create")
        held = [kv.lease for kv in found.kvs if kv.lease]
        if held:
            await client.lease_revoke(held[0])

    return await lock(name, member, fault)


async def lock_partitioned(name: str, member: Member) -> str:
    """A lock whose holder is partitioned from the member."""

    async def fault(_: Program, proxy: Proxy, __: Client) -> None:
        proxy.hold_responses(True)
        proxy.refusing = True

    return await lock(name, member, fault)


async def hung_member(name: str, member: Member) -> str:
    """A client makes 20 reads with a 1 s timeout, while one of its two endpoints hangs."""
    with socket.socket() as hung:
        hung.bind(("127.0.0.1", 0))
        hung.listen()
        program = Program(name, "read", f"127.0.0.1:{hung.getsockname()[1]},{member.endpoint}")
        begun = await program.wait_started()
        await program.wait(READS)
        error_line = await program.end()
        if "KeyError" in error_line:
            return "takes one endpoint only"
        if not begun:
            return "does not begin: " + error_line[:60]
        return f"{program.lines.count('ok')} of {READS} succeed"


# Each row, and a pattern for its correct result.
ROWS = {
    **dict.fromkeys([watch_cuts, watch_restart], "all events, once, in order"),
    watch_compaction: r"ends after \d+ of \d+, and says so",
    **dict.fromkeys([lock_undisturbed, lock_stopped, lock_revoked, lock_partitioned], "one at a time"),
    hung_member: f"{READS} of {READS} succeed",
}


async def main(kind: str, names: list[str]) -> bool:
    """Print the table, and return whether all results of Quorate's client are correct."""
    correct = True
    names = names or ["quorate", *sorted(each.name for each in CLIENTS.iterdir())]
    print("| |", " | ".join(names), "|")
    print("|---" * (len(names) + 1) + "|")
    for row in [each for each in ROWS if each.__name__.startswith(os.environ.get("ROWS", ""))]:
        cells = []
        for name in names:
            member = Member(kind).start()
            try:
                cells.append(await asyncio.wait_for(row(name, member), 180))
            except Exception as error:
                cells.append(f"? {error!r}"[:80])
            finally:
                member.close()
            correct &= name != "quorate" or bool(re.fullmatch(ROWS[row], cells[-1]))
        print(f"| {(row.__doc__ or '').strip()} |", " | ".join(cells), "|", flush=True)
    return correct


if __name__ == "__main__":
    sys.exit(not asyncio.run(main(sys.argv[1], sys.argv[2:])))
