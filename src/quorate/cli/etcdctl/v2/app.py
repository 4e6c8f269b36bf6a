"""Parse a v2 command line and print help, by the rules of the old tool's library (urfave/cli 1.22).

Flags have one or two dashes. Global flags come before the command, and the command's own flags after it.

Exit codes: 0 success; 1 invalid usage, or the server rejected the request; 2 no endpoint is reachable; 3 unknown
command; 4 `cluster-health` got no member list, or the command needs the v2 store; 5 the cluster is not healthy.
"""

import shlex
import sys
from collections.abc import Sequence

from quorate.cli.etcdctl.v2.commands import FLAGS, HELP, INSTEAD, ROOT, VERSION
from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import Flag, GoFlagSet, UsageError
from quorate.cli.framework.program import ERROR, ExitError
from quorate.version import ETCD_VERSION

SERVER_ERROR, UNKNOWN_COMMAND = 4, 3


def run(words: Sequence[str]) -> int:
    try:
        _run(words)
    except ExitError as stop:
        sys.stdout.flush()
        sys.stderr.write(f"{stop.text}\n" if stop.text else "")
        return stop.status
    return 0


def _run(words: Sequence[str]) -> None:
    given = _parse([ROOT], (*FLAGS, VERSION), words)
    words = given.args
    if given.on("version"):
        sys.stdout.write(f"etcdctl version: {ETCD_VERSION}\nAPI version: 2\n")
    elif given.on("help") or not words or words[0] in ("help", "h"):
        sys.stdout.write(usage([ROOT, *[_choose(ROOT, word) for word in words[1:2]]]))
    else:
        _start(given, [ROOT, _choose(ROOT, words[0])], words[1:])


def _start(given: GoFlagSet, path: list[Command], words: Sequence[str]) -> None:
    command = path[-1]
    if command.commands:
        group = _parse(path, (), words)
        if group.on("help") or not group.args:
            sys.stdout.write(usage(path))
        else:
            _start(given, [*path, _choose(command, group.args[0])], group.args[1:])
        return
    if not command.run:
        raise _not_served(command, words)
    # Here flags may follow arguments, up to "--".
    end = words.index("--") if "--" in words else len(words)
    flags = [word for word in words[:end] if word[:1] == "-" and len(word) > 1]
    context = _parse(path, command.flags, flags)
    if context.on("help"):
        sys.stdout.write(usage(path))
        return
    context.args = [word for word in words[:end] if word not in flags] + list(words[end + 1 :])
    context.flags |= given.flags
    context.values |= given.values
    command.load(__package__)(context)


def _parse(path: Sequence[Command], flags: Sequence[Flag], words: Sequence[str]) -> GoFlagSet:
    found = GoFlagSet((*flags, HELP))
    try:
        found.parse(words)
    except UsageError as error:
        sys.stdout.write(f"Incorrect Usage{'.' if path[-1].commands else ':'} {error}\n\n{usage(path)}")
        raise ExitError(ERROR, str(error)) from None
    return found


def _choose(command: Command, word: str) -> Command:
    for each in command.commands:
        if each.name == word:
            return each
    raise ExitError(UNKNOWN_COMMAND, f"No help topic for '{word}'")


def _not_served(command: Command, words: Sequence[str]) -> ExitError:
    hint = "keys that contain slashes (v3 has no directories)"
    if instead := INSTEAD.get(command.name):
        hint = " ".join([instead, *map(shlex.quote, words)])
        hint = hint if hint.startswith("etcdutl") else f"ETCDCTL_API=3 {hint}"
    return ExitError(SERVER_ERROR, f"Error:  the v2 store is not served; use instead: {hint}")


def usage(path: Sequence[Command]) -> str:
    command, name = path[-1], " ".join([each.name for each in path])
    out = f"NAME:\n   {name} - {command.short}\n\nUSAGE:\n   {name}"
    if not command.commands:
        options = f"\nOPTIONS:\n{_flag_rows(command.flags)}   \n" if command.flags else ""
        shown = " [command options]" if command.flags else ""
        return f"{out}{shown} {command.use.partition(' ')[2] or ' '}\n{options}"
    rows = [(each.name, each.short) for each in command.commands]
    about = " command [command options] [arguments...]\n\n"
    if command is not ROOT:
        return f"{out}{about}COMMANDS:\n{_columns(rows)}\nOPTIONS:\n{_flag_rows([HELP])}   \n"
    rows.append(("help, h", "Shows a list of commands or help for one command"))
    return (
        f"{out} [global options]{about}VERSION:\n   {ETCD_VERSION}\n\nCOMMANDS:\n{_columns(rows)}\n"
        f"GLOBAL OPTIONS:\n{_flag_rows((*FLAGS, HELP, VERSION))}"
    )


def _columns(rows: Sequence[tuple[str, str]]) -> str:
    width = max(len(first) for first, _ in rows) + 2
    return "".join([f"   {first:<{width}}{second}\n" for first, second in rows])


def _flag_rows(flags: Sequence[Flag]) -> str:
    rows = []
    for flag in flags:
        # The first backquoted word in the usage names the flag's value, and is printed without the backquotes.
        before, _, rest = flag.usage.partition("`")
        value, _, after = rest.partition("`")
        shown = "" if flag.kind.boolean else f" {value or 'value'}"
        names = f"--{flag.name}{shown}" + (f", -{flag.short}{shown}" if flag.short else "")
        default = f'"{flag.default}"' if isinstance(flag.default, str) else flag.show(flag.default)
        rows.append((names, before + value + after + (f" (default: {default})" if flag.default else "")))
    return _columns(rows)
