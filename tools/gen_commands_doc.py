"""Write the declared commands and flags into docs/reference/commands.md. With --check, only check the page.

To add a note after a command, start a section `up to COMMAND` at its place in the page, and write the note after it.
Such a section holds that command, and the commands before it that no earlier section holds.
"""

import re
import sys
import textwrap
from collections.abc import Iterator, Sequence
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
from quorate.cli.quorate.commands import ROOT as QUORATE  # noqa: E402
from quorate.cli.quorate.commands import Passthrough  # noqa: E402

PAGE = ROOT / "docs/reference/commands.md"

# A code span, a quoted command, a flag or a <placeholder>
CODE = re.compile(r"""`[^`]+`|"quorate [^"]+"|(?<![\w-])--\w[\w=-]*|(?<!\S)-w json|<[^<>]+>""")


def markdown(text: str) -> str:
    """Return help text with its commands, flags and placeholders as code spans."""
    return CODE.sub(lambda found: "`" + found[0].strip('`"') + "`", text)


def fence(language: str, text: str) -> str:
    return f"```{language}\n{text.strip()}\n```"


def description(command: Command, program: Command) -> Iterator[str]:
    if program is QUORATE:
        paragraphs = (command.long or command.short).split("\n\n")
    else:  # upstream's long texts are laid out for a terminal, and those of its groups only repeat the short ones
        paragraphs = [command.short.partition(". Use `")[0]]
    for paragraph in filter(None, paragraphs):
        yield wrap(markdown(paragraph[0].upper() + paragraph[1:].removesuffix(".") + "."))
    if program is not QUORATE and command.long and not command.commands:
        yield fence("text", command.long)


def flag_table(flags: Sequence[Flag], required: Sequence[str] = ()) -> str:
    rows = []
    for flag in flags:
        names = (f"`-{flag.short}`, " if flag.short else "") + f"`--{flag.name}{flag.kind.name}`"
        default = f"`{flag.show(flag.default).strip('[]')}`" if flag.default else ""
        rows.append((names, "required" if flag.name in required else default, markdown(flag.usage)))
    return table(("Flag", "Default", "Description"), rows)


def declared(command: Command) -> Command:
    """Return a command with the declarations that `quorate` loads only when it runs the command."""
    if not isinstance(command, Passthrough):
        return command
    if command.name == "certs":
        parser = certs._parser("quorate certs")
        example = textwrap.dedent(parser.epilog.partition("\n")[2]) % {"prog": parser.prog}
        use = parser.usage % {"prog": command.name}
        return command.declaration().replace(use=use, long=parser.description, example=example)
    return command.declaration() if command.name == "benchmark" else command


def subcommands(command: Command) -> list[Command]:
    """Return the visible subcommands, in the order of the help's sections if it has any."""
    shown = {each.name: each for each in command.commands if not each.hidden and each.name not in ("help", "options")}
    names = [name for section in command.sections.values() for name in section] if command.sections else shown
    return [declared(shown[name]) for name in names if name in shown]


def paths(*path: Command) -> Iterator[Sequence[Command]]:
    """Yield the path of a command, and then those of the commands below it."""
    yield path
    for each in subcommands(path[-1]):
        yield from paths(*path, each)


def blocks(path: Sequence[Command], name: str) -> Iterator[str]:
    """Yield the blocks of the last command of `path`."""
    command = path[-1]
    below = subcommands(command)
    yield f"{'#' * (len(path) + 1)} {name}"
    if not below and (arguments := command.use.removeprefix(command.name)):
        yield fence("text", name + arguments)
    yield from description(command, path[0])
    if below:
        links = [f"[`{each.name}`](#{name.replace(' ', '-')}-{each.name})" for each in below]
        yield wrap(f"Commands: {', '.join(links)}.")
    if flags := [flag for flag in command.flags if flag not in (*ETCDCTL.flags, *QUORATE.flags)]:
        if below:
            yield "All of them accept these flags:"
        yield flag_table(flags, command.required)
    if command.example and not below:
        yield fence("sh", textwrap.dedent(command.example))


def sections() -> dict[str, list[str]]:
    ends = re.findall(r"<!-- BEGIN (up to .*) -->", PAGE.read_text(encoding="utf-8"))
    found, pending = {"global flags": [flag_table(ETCDCTL.flags)]}, []
    for program in (QUORATE, ETCDCTL, ETCDUTL, PROXIES.root):
        for path in paths(program):
            name = " ".join(each.name for each in path)
            pending += blocks(path, name)
            if ends and ends[0] == f"up to {name}":
                found[ends.pop(0)], pending = pending, []
    if ends:
        sys.exit(f'{PAGE.name}: the section "{ends[0]}" names no command, or is out of order')
    return {**found, "remaining commands": pending}


if __name__ == "__main__":
    update({PAGE: filled(PAGE, sections())})
