"""The event loop of `quorate top`: redraw on new samples, key presses, signals and terminal resizes."""

import asyncio
import json
import os
import signal
import sys
import time
from collections.abc import Callable, Coroutine
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

from quorate.base.gotext import FlagValueError, parse_duration
from quorate.cli.framework.process import write_failure
from quorate.cli.framework.terminal import BOLD, DIM, END_SIGNALS, PLAIN, RED, REVERSE
from quorate.cli.quorate.top import frame
from quorate.cli.quorate.top.frame import ASCII_BLOCKS, BLOCKS, Slow
from quorate.cli.quorate.top.screen import Line, Screen, Span
from quorate.client.errors import EtcdError
from quorate.ops.keys.writes import Writes
from quorate.ops.probe.access import Access
from quorate.ops.probe.recorder import Moment, Recorder
from quorate.ops.probe.sampler import Reading
from quorate.ops.probe.scrape import scrape_member

VIEWS = {"g": "graphs", "p": "prefixes", "c": "calls", "s": "slow", "e": "elections", "?": "help"}

HELP = """\
SERVER   Quorate or etcd; - if the member's metrics cannot be read
LAG      Raft entries that this member has yet to apply, compared with others
REQ/S    client requests per second, including stream messages
P50 P99  median and p99 request latency
FSYNC    p99 WAL fsync latency; a good disk stays below 10 ms
COMMIT   p99 backend commit latency; a good disk stays below 25 ms
SIZE     size of the database file in bytes; USED is the part that holds data
QUOTA    SIZE as a share of the quota; at 100% the NOSPACE alarm is raised
MEM CPU  resident memory in bytes; CPU usage, where 100% is one core
WATCH    number of watchers
READ     latency of a linearizable read from this machine

Latencies cover the last minute. A wider terminal shows more columns.
Run `quorate doctor` to diagnose problems."""


async def print_lines(access: Access, interval_s: float) -> None:
    """Print one line of JSON per moment until the process is stopped, or a line cannot be written."""
    async with Recorder(access, interval_s=interval_s, kept_s=0) as recorder:
        moment = None
        while not write_failure(sys.stdout):
            moment = await recorder.next(moment)
            sys.stdout.write(as_json(moment) + "\n")


def as_json(moment: Moment) -> str:
    """Format a moment as JSON. Sizes are in bytes, durations in seconds, and IDs in hexadecimal."""
    members = [{**asdict(each), "id": f"{each.id:x}", "leader": f"{each.leader:x}"} for each in moment.members]
    when = datetime.fromtimestamp(moment.at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    whole = {"time": when, "leader": moment.leader_name or None, "term": moment.term, "may_fail": moment.margin}
    return json.dumps({**whole, "members": members})


def _local(when: str) -> datetime:
    return datetime.fromisoformat(when).astimezone()


def supports_utf8() -> bool:
    """Return whether the locale uses UTF-8. Without a locale, assume that it does."""
    language = os.environ.get("LC_ALL") or os.environ.get("LC_CTYPE") or os.environ.get("LANG") or "utf-8"
    return "utf" in language.lower()


class Live:
    """The interactive view of `quorate top`."""

    def __init__(self, access: Access, screen: Screen, interval_s: float) -> None:
        self._access = access
        self._screen = screen
        self._recorder = Recorder(access, interval_s=interval_s)
        self._view = "g"
        self._changed = asyncio.Event()
        self._ended = False
        self._ended_by = 0
        self._writes = Writes()
        self._slow: list[Slow] = []
        self._blocks = BLOCKS if supports_utf8() else ASCII_BLOCKS
        self._error = ""
        self._helper: asyncio.Task[None] | None = None  # collects extra data for the current view

    async def run(self) -> int:
        """Draw until a key or a signal ends the view. Return that signal, or 0 for a key."""
        loop = asyncio.get_running_loop()
        for number in END_SIGNALS:
            loop.add_signal_handler(number, self._end, number)
        loop.add_signal_handler(signal.SIGWINCH, self._changed.set)
        loop.add_signal_handler(signal.SIGTSTP, self._pause)
        if sys.stdin.isatty():
            loop.add_reader(sys.stdin.fileno(), self._take_keys)
        async with self._recorder:
            following = asyncio.create_task(self._follow())
            following.add_done_callback(lambda _: self._changed.set())
            while not self._ended and not following.done():
                self._screen.draw(self.lines())
                await self._changed.wait()
                self._changed.clear()
            self._screen.close()  # first, because closing connections to unresponsive members can take a moment
            if following.done():
                following.result()
            following.cancel()
            self._begin(None)
        return self._ended_by

    def _end(self, number: int = 0) -> None:
        self._ended, self._ended_by = True, number
        self._changed.set()

    def _pause(self) -> None:
        """Handle Ctrl-Z: restore the terminal, stop the process, and redraw when it continues."""
        self._screen.close()
        os.kill(os.getpid(), signal.SIGSTOP)
        self._screen.open()
        self._changed.set()

    async def _follow(self) -> None:
        moment = None
        while True:
            moment = await self._recorder.next(moment)
            self._changed.set()

    def _take_keys(self) -> None:
        keys = os.read(sys.stdin.fileno(), 100).decode(errors="replace")
        if not keys or "q" in keys:
            self._end()
        elif keys in VIEWS and keys != self._view:
            self._view, self._error = keys, ""
            self._begin({"p": self._follow_writes, "s": self._follow_slow}.get(keys))
            self._changed.set()

    # -- Extra data for individual views

    def _begin(self, work: Callable[[], Coroutine[Any, Any, None]] | None) -> None:
        """Replace the task that collects extra data for the current view."""
        if self._helper is not None:
            self._helper.cancel()
        self._helper = None if work is None else asyncio.create_task(work())

    async def _follow_writes(self) -> None:
        self._writes = Writes()
        while True:
            try:
                async with self._access.client() as client:
                    self._error = ""
                    await self._writes.follow(client)
            except EtcdError as error:
                self._error = str(error)
                return
            except OSError as error:  # the client certificate and key do not match during a renewal
                self._error = str(error)
                await asyncio.sleep(self._recorder.interval_s)

    async def _follow_slow(self) -> None:
        while True:
            members = [each for each in (await self._recorder.next()).members if not each.error]
            found = await asyncio.gather(*[self._ask_slow(each) for each in members])
            self._slow = sorted([each for steps in found for each in steps], reverse=True)
            self._changed.set()
            await asyncio.sleep(self._recorder.interval_s)

    async def _ask_slow(self, member: Reading) -> list[Slow]:
        """Return a member's longest event-loop steps. Only Quorate members report them."""
        try:
            async with asyncio.timeout(self._access.timeout_s):
                answer = await scrape_member(self._access, member.endpoint, member.id, "/debug/vars")
            steps = json.loads(answer.text).get("quorate.longest_steps", [])
            return [
                Slow(parse_duration(each["took"]) / 1e9, _local(each["at"]), member.name, each["step"])
                for each in steps
            ]
        except OSError, ValueError, FlagValueError, KeyError, TypeError, AttributeError:
            return []

    # -- Drawing

    def lines(self) -> list[Line]:
        columns, rows = self._screen.size()
        moments = self._recorder.moments
        if not moments:
            return [[("connecting to the cluster", DIM)]]
        moment = moments[-1]
        top = [*frame.head(moment, moments[-2] if len(moments) > 1 else None), [], *frame.members(moment, columns), []]
        height = rows - len(top) - 1
        body = self._body(columns, height)[: max(height, 0)]
        body += [[]] * (height - len(body))
        return [*[*top, *body][: rows - 1], self._keys(moment, columns)]

    def _body(self, columns: int, height: int) -> list[Line]:
        if self._error:
            return [[(self._error, RED)]]
        if self._view == "p":
            return frame.prefixes(self._writes.busiest(height - 2))
        if self._view == "c":
            return frame.calls(self._recorder.moments[-1])
        if self._view == "s":
            return frame.slow(self._slow, self._recorder.moments[-1])
        if self._view == "e":
            return frame.elections(list(self._recorder.elections))
        if self._view == "?":
            return [[(line, PLAIN)] for line in HELP.splitlines()]
        return frame.charts(self._recorder.moments, columns, height, self._blocks)

    def _keys(self, moment: Moment, columns: int) -> Line:
        """Return the bottom line: the keys, and the time of the sample."""
        spans: list[Span] = []
        for key, name in VIEWS.items():
            spans += [(key, BOLD), (" ", PLAIN), (name, REVERSE if key == self._view else DIM), ("  ", PLAIN)]
        spans += [("q", BOLD), (" quit", DIM)]
        when = time.strftime("%H:%M:%S", time.localtime(moment.at))
        free = columns - sum(len(text) for text, _ in spans) - len(when)
        return [*spans, (" " * free + when, DIM)] if free > 0 else spans
