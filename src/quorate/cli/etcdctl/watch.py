"""`watch`: print events until interrupted, and optionally run a command for each. With -i, read watches from stdin."""

import os
import sys
import time
lazy from queue import Empty, SimpleQueue
lazy from threading import Thread

from quorate.base.gotext import encode, quote, quote_all
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.flags import WATCH_FLAGS
from quorate.cli.etcdctl.session import CallError
from quorate.cli.etcdctl.session_watch import Watch, cancel_text
from quorate.cli.framework.flags import FlagSet, UsageError
from quorate.cli.framework.process import end_text, start_text, write_failure
from quorate.cli.framework.program import BAD_ARGS, ERROR, INTERRUPTED, INVALID_INPUT, ExitError, bad_args
from quorate.client.ranges import prefix_end
from quorate.proto import rpc_pb2 as pb
lazy from quorate.cli.etcdctl.process_tree import start_command
lazy from quorate.cli.etcdctl.txn import split_words

POLL_S = 0.05


def run(context: Context) -> None:
    key, end = os.environ.get("ETCDCTL_WATCH_KEY", ""), os.environ.get("ETCDCTL_WATCH_RANGE_END", "")
    if end and not key:
        raise bad_args(f"ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={quote(end)}")
    given = [key, end] if end else [key] if key else []
    if context.on("interactive"):
        _interactive(context, given)
        return
    args, command = split(context, given)
    session = context.session
    watch = Watch(session, request(context, args, context.on("progress-notify")))
    try:
        while (response := watch.take()) is not None:
            show(context, response, command)
    except CallError as error:
        sys.stderr.write(f"watch was canceled ({error.text})\n")
    raise ExitError(INTERRUPTED, "watch is canceled by the server")


def split(flags: FlagSet, given: list[str]) -> tuple[list[str], list[str]]:
    """Return the key arguments, and the command that follows "--". `given` holds the keys from the environment."""
    command = flags.after_dashes or []
    if flags.after_dashes is not None and not command:
        raise bad_args("bad number of arguments (found separator --, but no commands)")
    own = flags.args[: len(flags.args) - len(command)]
    if not own and not given:
        raise bad_args("bad number of arguments")
    if own and given:
        raise bad_args("bad number of arguments (found conflicting environment key)")
    return own or given, command


def request(flags: FlagSet, args: list[str], notify: bool) -> pb.WatchCreateRequest:
    key = encode(args[0])
    end = b""
    prefix = flags.on("prefix")
    if len(args) == 2:
        if prefix:
            raise bad_args("`range_end` and `--prefix` are mutually exclusive")
        end = encode(args[1])
    if prefix:
        key, end = key or b"\0", prefix_end(key)
    return pb.WatchCreateRequest(
        key=key,
        range_end=end,
        start_revision=flags.number("rev"),
        prev_kv=flags.on("prev-kv"),
        progress_notify=notify,
    )


def show(context: Context, response: pb.WatchResponse, command: list[str]) -> None:
    """Print a response and run the command for each event."""
    if response.canceled:
        sys.stderr.write(f"watch was canceled ({cancel_text(response)})\n")
        sys.stderr.flush()
    elif not response.events:
        context.print(f"progress notify: {response.header.revision}\n")
    context.printer.show("watch", response)
    if not command:
        if write_failure(sys.stdout):  # `Program.run` adds the reason
            raise ExitError(ERROR)
        return
    for event in response.events:
        extra = {
            b"ETCD_WATCH_REVISION": b"%d" % response.header.revision,
            b"ETCD_WATCH_EVENT_TYPE": quote("DELETE" if event.type else "PUT").encode(),
            b"ETCD_WATCH_KEY": encode(quote(event.kv.key)),
            b"ETCD_WATCH_VALUE": encode(quote(event.kv.value)),
        }
        failed = _run_command(command, extra)
        if failed:
            shown = quote_all(command)
            sys.stderr.write(f"command {shown} error ({failed})\n")
            raise ExitError(ERROR)


def _run_command(command: list[str], variables: dict[bytes, bytes]) -> str:
    """Run a command, and return its error text, or "" on success."""
    try:
        return end_text(start_command(command, variables).wait())
    except OSError as error:
        return start_text(command[0], error)


def _interactive(context: Context, given: list[str]) -> None:
    """Read commands from stdin, and print the events of all watches that they start."""
    session = context.session
    lines: SimpleQueue[bytes] = SimpleQueue()

    def read() -> None:
        for line in sys.stdin.buffer:
            lines.put(line)
        lines.put(b"")

    Thread(target=read, daemon=True).start()
    watches: list[tuple[Watch, list[str]]] = []
    while True:
        try:
            line: bytes | None = lines.get(block=not watches)
        except Empty:
            line = None
        if line is not None:
            if not line.endswith(b"\n"):
                raise ExitError(INVALID_INPUT, "error reading watch request line: EOF")
            _line(context, line[:-1].decode("utf-8", "surrogateescape"), given, watches)
            continue
        session.pump(POLL_S)
        for watch, command in list(watches):
            if watch.ready():
                response = watch.take(time.monotonic())
                if response is not None:
                    show(context, response, command)
            if watch.ended:
                watches.remove((watch, command))


def _line(context: Context, line: str, given: list[str], watches: list[tuple[Watch, list[str]]]) -> None:
    words = split_words(line)
    if not words:
        sys.stderr.write(f"Invalid command: {line} (watch and progress supported)\n")
    elif words[0] == "progress":
        for watch, _ in watches[:1]:
            watch.progress()
    elif words[0] != "watch":
        sys.stderr.write(f"Invalid command {line} (only support watch)\n")
    elif len(words) < 2 and not given:
        sys.stderr.write(f"Invalid command {line} (command type or key is not provided)\n")
    else:
        flags = FlagSet(WATCH_FLAGS)
        try:
            flags.parse(words[1:])
        except UsageError as error:
            raise ExitError(BAD_ARGS, str(error)) from None
        args, command = split(flags, given)
        try:
            wanted = request(flags, args, context.on("progress-notify"))
        except ExitError as error:
            sys.stderr.write(f"Invalid command {line} ({error.text})\n")
            return
        watch = Watch(context.session, wanted)
        watch.start()
        watches.append((watch, command))
    sys.stderr.flush()
