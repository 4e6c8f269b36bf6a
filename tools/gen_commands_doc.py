"""Write the declared commands and flags into docs/reference/commands.md. With --check, only check the page.

The page repeats no guide, so it leaves the long descriptions and the examples to `--help`. Quorate's own commands get a
section that describes their flags. Those of etcd get one row, which names their flags.
"""

import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from generated import filled, table, update, wrap

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

from quorate.cli.certs import command as certs  # noqa: E402
from quorate.cli.etcd.proxies.commands import PROXIES  # noqa: E402
from quorate.cli.etcdctl.commands import ROOT as ETCDCTL  # noqa: E402
from quorate.cli.etcdutl.commands import ROOT as ETCDUTL  # noqa: E402
from quorate.cli.framework.command import Command  # noqa: E402
from quorate.cli.framework.flags import Flag  # noqa: E402
from quorate.cli.main.commands import ROOT as QUORATE  # noqa: E402
from quorate.cli.main.commands import Passthrough  # noqa: E402

PAGE = ROOT / "docs/reference/commands.md"

# A code span, a quoted command, a flag or a <placeholder>
CODE = re.compile(r"""`[^`]+`|"quorate [^"]+"|(?<![\w-])--\w[\w=-]*|(?<!\S)-w json|<[^<>]+>""")


def markdown(text: str) -> str:
    """Return help text with its commands, flags and placeholders as code spans."""
    return CODE.sub(lambda found: "`" + found[0].strip('`"') + "`", text)


def sentence(text: str) -> str:
    return markdown(text.removesuffix(".") + ".")


def default(flag: Flag) -> str:
    return flag.show(flag.default).strip("[]") if flag.default else ""


def spelling(flag: Flag, suffix: str = "") -> str:
    return (f"`-{flag.short}`, " if flag.short else "") + f"`--{flag.name}{suffix}`"


def flag_table(flags: Iterable[Flag]) -> str:
    rows = []
    for flag in flags:
        note = f" (default: `{default(flag)}`)" if default(flag) else ""
        rows.append((spelling(flag, flag.kind.name), markdown(flag.usage) + note))
    return table(("Flag", "Description"), rows)


def flag_names(flags: Iterable[Flag], required: Sequence[str] = ()) -> str:
    """Return a list of flags with their defaults."""
    return ", ".join(
        spelling(flag, f"={default(flag)}" if default(flag) else "") + (" (required)" if flag.name in required else "")
        for flag in flags
    )


def own_flags(command: Command) -> list[Flag]:
    return [flag for flag in command.flags if flag not in (*ETCDCTL.flags, *QUORATE.flags)]


def declared(command: Command) -> Command:
    """Return a command with the declarations that `quorate` loads only when it runs the command."""
    if not isinstance(command, Passthrough):
        return command
    if command.name == "certs":
        return command.declaration().replace(use=certs.ROOT.use.removeprefix("quorate-"))
    return command.declaration().replace(use=command.name) if command.name == "benchmark" else command


def subcommands(command: Command) -> list[Command]:
    """Return the visible subcommands, in the order of the help's sections if it has any."""
    shown = {each.name: each for each in command.commands if not each.hidden and each.name not in ("help", "options")}
    names = [name for section in command.sections.values() for name in section] if command.sections else shown
    return [declared(shown[name]) for name in names if name in shown]


def descendants(parent: Command, prefix: str) -> Iterator[tuple[str, Command]]:
    """Yield the commands below a command, each with its full name. Leave out the groups that have no flags."""
    for command in subcommands(parent):
        name = f"{prefix} {command.name}"
        if own_flags(command) or not subcommands(command):
            yield name, command
        yield from descendants(command, name)


def usage(name: str, command: Command) -> str:
    return name + re.sub(r" \[(options|flags)\]| \(.*\)$", "", command.use.removeprefix(command.name))


def overview(commands: Iterable[tuple[str, Command]]) -> list[str]:
    """Return a table with one row for each command."""
    rows = [(f"`{usage(name, each)}`", flag_names(own_flags(each), each.required)) for name, each in commands]
    return [table(("Command", "Flags"), rows)]


def described(commands: Sequence[tuple[str, Command]]) -> Iterator[str]:
    """Yield a table of the flags that three or more commands have in common, and then a section for each command."""

    def key(flag: Flag) -> tuple[str, str, str]:
        return flag.name, flag.usage, default(flag)

    flags = [flag for _, command in commands for flag in own_flags(command)]
    uses = Counter(map(key, flags))
    shared = {key(flag): flag for flag in flags if uses[key(flag)] >= 3}
    yield flag_table(shared.values())
    for name, command in commands:
        yield f"### {name}"
        if usage(name, command) != name:
            yield f"`{usage(name, command)}`"
        text = sentence(command.short)
        if common := [flag for flag in own_flags(command) if key(flag) in shared]:
            text += f" Shared flags: {flag_names(common)}."
        yield wrap(text)
        if others := [flag for flag in own_flags(command) if key(flag) not in shared]:
            yield flag_table(others)


def sections() -> dict[str, Iterable[str]]:
    commands = list(descendants(QUORATE, "quorate"))
    benchmarks = [each for each in commands if each[0].startswith("quorate benchmark")]
    return {
        "global flags": [wrap(f"The flags, with their defaults: {flag_names(ETCDCTL.flags)}.")],
        "quorate": described([each for each in commands if each not in benchmarks]),
        "quorate benchmark": overview(benchmarks),
        "etcdctl": overview(descendants(ETCDCTL, "etcdctl")),
        "etcdutl": overview([("etcdutl", ETCDUTL), *descendants(ETCDUTL, "etcdutl")]),
        "etcd": overview(descendants(PROXIES.root, "etcd")),
    }


if __name__ == "__main__":
    update({PAGE: filled(PAGE, sections())})
