"""Serves /debug/pprof. The paths are those of Go's net/http/pprof, but the content is text about a Python process.

    /debug/pprof/                       index
    /debug/pprof/profile?seconds=30     CPU time per thread, then sampled stacks in the folded format of flame graph
                                        tools: "MainThread;a.py:f;b.py:g 17"
    /debug/pprof/goroutine[?debug=2]    number of asyncio tasks and threads; with debug=2, their stacks
    /debug/pprof/threadcreate           threads
    /debug/pprof/heap                   allocated blocks, and objects by type
    /debug/pprof/allocs?seconds=10      allocations during that time (uses tracemalloc, which slows the member)
    /debug/pprof/cmdline                the command line, separated by NUL

Compiled functions have no Python frames, so their time is attributed to their callers. To see them, use `perf`, or
profile an interpreted member. Sampling runs in a separate thread and does not block the loop.
"""

import gc
import os
import sys
import threading
import time
import traceback
import tracemalloc
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from types import FrameType
from typing import Final

from quorate.auth.needs import ANONYMOUS
from quorate.base.redaction import without_secrets
from quorate.http.mux import Mux, Reply, Request, Response, text_error
from quorate.runtime.usage import running_tasks

SAMPLE_S: Final = 0.01
MAX_SECONDS: Final = 300
TOP: Final = 50

_TICKS: Final = os.sysconf("SC_CLK_TCK")
_INDEX: Final = """<html><head><title>/debug/pprof/</title></head><body>
<p>Profiles of this member, in plain text:</p>
<ul>
<li><a href="profile?seconds=10">profile?seconds=10</a>: sampled stacks, folded for flame graphs</li>
<li><a href="goroutine?debug=2">goroutine?debug=2</a>: asyncio tasks and threads with their stacks</li>
<li><a href="threadcreate">threadcreate</a>: threads</li>
<li><a href="heap">heap</a>: allocated blocks and objects by type</li>
<li><a href="allocs?seconds=5">allocs?seconds=5</a>: allocations during that time, by source line</li>
<li><a href="cmdline">cmdline</a>: the command line</li>
</ul>
<p>Compiled functions have no Python frames, so their time is attributed to their callers.</p>
</body></html>
"""


class Profiles:
    """The /debug/pprof handlers. `on_loop(call)` must schedule a call on the loop from any thread."""

    def __init__(self, command: Sequence[str], on_loop: Callable[[Callable[[], None]], object]) -> None:
        self.command = list(command)
        self._on_loop = on_loop
        self._busy = False

    def register(self, mux: Mux) -> None:
        mux.add("/debug/pprof", _to_index, need=ANONYMOUS)
        mux.add("/debug/pprof/", lambda _, reply: reply(_html(_INDEX)), need=ANONYMOUS)
        mux.add(
            "/debug/pprof/cmdline",
            lambda _, reply: reply(_text("\0".join(without_secrets(self.command)))),
            need=ANONYMOUS,
        )
        mux.add("/debug/pprof/goroutine", lambda request, reply: reply(_text(_stacks(request))), need=ANONYMOUS)
        mux.add("/debug/pprof/threadcreate", lambda _, reply: reply(_text(_threads())), need=ANONYMOUS)
        mux.add("/debug/pprof/heap", lambda _, reply: reply(_text(_heap())), need=ANONYMOUS)
        mux.add("/debug/pprof/profile", partial(self._run, mux, 30, sample), need=ANONYMOUS)
        mux.add("/debug/pprof/allocs", partial(self._run, mux, 10, allocations), need=ANONYMOUS)

    def _run(self, mux: Mux, default: int, measure: Callable[[float], str], request: Request, reply: Reply) -> None:
        """Run a measurement in a new thread for the request's `seconds`. Only one can run at a time."""
        try:
            seconds = float((request.values("seconds") or [str(default)])[0])
        except ValueError:
            seconds = 0
        if not 0 < seconds <= MAX_SECONDS:
            reply(text_error(400, f"seconds must be greater than 0 and at most {MAX_SECONDS}"))
            return
        if self._busy:
            reply(text_error(500, "Could not enable CPU profiling: cpu profiling already in use"))
            return

        def finish(respond: Callable[[], None]) -> None:
            self._busy = False
            respond()

        def work() -> None:
            try:
                respond = partial(reply, _text(measure(seconds)))
            except Exception as error:
                respond = partial(mux.failed, request, reply, error)
            try:
                self._on_loop(partial(finish, respond))
            except RuntimeError:
                return  # the loop is closed

        threading.Thread(target=work, name="profile", daemon=True).start()
        self._busy = True


def sample(seconds: float) -> str:
    """Return the folded stacks of all other threads, sampled for that long."""
    own = threading.get_ident()
    counts: Counter[str] = Counter()
    cpu_before = _thread_times()
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        names = {thread.ident: thread.name for thread in threading.enumerate()}
        for ident, frame in sys._current_frames().items():
            if ident != own:
                counts[";".join([names.get(ident, f"thread-{ident}"), *_folded(frame)])] += 1
        time.sleep(SAMPLE_S)
    cpu = {thread: used - cpu_before.get(thread, 0.0) for thread, used in _thread_times().items()}
    head = [f"# {seconds:g} s, a sample every {SAMPLE_S * 1000:g} ms; CPU seconds by thread:"]
    head += [f"# {name}: {used:.2f}" for name, used in sorted(cpu.items(), key=lambda item: -item[1])]
    return "\n".join(head + [f"{stack} {count}" for stack, count in counts.most_common()]) + "\n"


def allocations(seconds: float) -> str:
    """Return the source lines whose allocations during that time were not freed."""
    started = not tracemalloc.is_tracing()
    if started:
        tracemalloc.start()
    try:
        before = tracemalloc.take_snapshot()
        time.sleep(seconds)
        grown = tracemalloc.take_snapshot().compare_to(before, "lineno")
    finally:
        if started:
            tracemalloc.stop()
    lines = [f"{one.size_diff} bytes in {one.count_diff} blocks: {one.traceback}" for one in grown[:TOP]]
    return "\n".join([f"# allocated within {seconds:g} s and not freed, by line", *lines]) + "\n"


def _folded(frame: FrameType | None) -> list[str]:
    """Return the functions of a stack, outermost first, as "file.py:function"."""
    found = []
    while frame is not None:
        code = frame.f_code
        found.append(f"{os.path.basename(code.co_filename)}:{code.co_qualname}")
        frame = frame.f_back
    return found[::-1]


def _thread_times() -> dict[str, float]:
    """Return the CPU seconds of each thread, by its name and kernel id."""
    names = {thread.native_id: thread.name for thread in threading.enumerate()}
    found = {}
    folder = "/proc/self/task"
    try:
        entries = os.listdir(folder)
    except OSError:
        return {}  # no /proc here
    for entry in entries:
        try:
            with open(f"{folder}/{entry}/stat", "rb") as file:
                fields = file.read().rpartition(b")")[2].split()
        except OSError:
            continue  # the thread has exited
        used = (int(fields[11]) + int(fields[12])) / _TICKS
        found[f"{names.get(int(entry), 'native')} ({entry})"] = used
    return found


def _stacks(request: Request) -> str:
    tasks, frames = running_tasks(), sys._current_frames()
    if request.values("debug")[:1] != ["2"]:
        return f"asyncio tasks: {len(tasks)}\nthreads: {len(frames)}\n"
    names = {thread.ident: thread.name for thread in threading.enumerate()}
    parts = []
    for ident, frame in frames.items():
        stack = "".join(traceback.format_stack(frame))
        parts.append(f"thread {names.get(ident, ident)}:\n{stack}")
    for task in tasks:
        lines = [f"  {one.f_code.co_filename}:{one.f_lineno} {one.f_code.co_qualname}" for one in task.get_stack()]
        parts.append("\n".join([f"task {task.get_name()} {task.get_coro()!r}:", *lines]) + "\n")
    return "\n".join(parts)


def _threads() -> str:
    lines = [f"{thread.name} {thread.native_id}" for thread in threading.enumerate()]
    return "\n".join([f"threads: {len(lines)}", *lines]) + "\n"


def _heap() -> str:
    """Count objects by type. This covers only objects that the cyclic collector tracks, created after startup."""
    counts = Counter(f"{type(one).__module__}.{type(one).__qualname__}" for one in gc.get_objects())
    lines = [f"{count} {name}" for name, count in counts.most_common(TOP)]
    head = [
        f"allocated blocks: {sys.getallocatedblocks()}",
        f"objects frozen at startup: {gc.get_freeze_count()}",
        f"collections by generation: {[one['collections'] for one in gc.get_stats()]}",
        "container objects created after startup, by type:",
    ]
    return "\n".join(head + lines) + "\n"


def _text(text: str) -> Response:
    headers = (("Content-Type", "text/plain; charset=utf-8"), ("X-Content-Type-Options", "nosniff"))
    return Response(200, text.encode("utf-8", "replace"), headers)


def _html(text: str) -> Response:
    return Response(200, text.encode(), (("Content-Type", "text/html; charset=utf-8"),))


def _to_index(_: Request, reply: Reply) -> None:
    reply(Response(301, b"", (("Location", "/debug/pprof/"), ("Content-Type", "text/html; charset=utf-8"))))
