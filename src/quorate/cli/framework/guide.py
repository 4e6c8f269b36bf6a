"""Help and usage errors for Quorate's own programs, which need not match cobra's output.

Unlike `usage`, this module wraps text to fit an 80-column terminal, keeps commands and flags in their declared order,
answers a usage error with one hint instead of the full help, and rejects an unknown subcommand of a group.
"""

import sys
lazy from collections.abc import Sequence
lazy from textwrap import fill

from quorate.base.gotext import encode, quote
from quorate.cli.framework.command import Command, find, word_index
from quorate.cli.framework.flags import Flag, UsageError
from quorate.cli.framework.program import ERROR, Context, Program
lazy from quorate.cli.framework.usage import default_suffix, flag_label, is_similar

WIDTH = 79
_GLUE = "\N{NO-BREAK SPACE}"  # textwrap does not break a line here
_ALIASES = {
    "-y": "yes",
    "--rev": "revision",
    "--backup-url": "from",
    "--from": "backup-url",
    "--peer-urls": "initial-advertise-peer-urls",
    "--initial-advertise-peer-urls": "peer-urls",
}
"""Other commands' names for the same thing. Every command that has the flag accepts them, and help omits them."""


class GuidedProgram(Program):
    """A program whose help is written for newcomers."""

    aliases = tuple(_ALIASES.items())
    flags_note = ""  # printed below the global flags

    def run(self, words: Sequence[str]) -> int:
        path, rest = find(self.root, words, self.abbreviates)
        if path[-1].name == "help" and not {"-h", "--help"} & set(rest):
            path, rest = find(self.root, rest, self.abbreviates)
        if path[-1].commands and not path[-1].run and (at := word_index(rest, path)) is not None:
            similar = "".join([f"\t{name}\n" for name in self.suggestions(path, rest[at])])
            text = f"unknown command {quote(rest[at])} for {quote(_full_name(path))}"
            return self.usage_error(f"{text}\n\nDid you mean this?\n{similar}" if similar else text, path)
        return super().run(words)

    def check(self, command: Command, context: Context) -> None:
        if command.choices and (len(context.args) != 1 or context.args[0] not in command.choices):
            raise UsageError(f"expected one of {', '.join(command.choices)}")
        super().check(command, context)

    def suggestions(self, path: Sequence[Command], word: str) -> list[str]:
        """Return the subcommands that a mistyped word may have meant."""
        return [each.name for each in path[-1].commands if not each.hidden and is_similar(word, each.name)]

    def usage_error(self, text: str, path: Sequence[Command]) -> int:
        unknown = text.removeprefix("unknown flag: --")
        hint = "".join([_paragraphs(flag.hints.get(unknown, "")) for flag in path[-1].flags])
        sys.stderr.buffer.write(encode(f"Error: {text}\n{hint}Run '{_full_name(path)} --help' for usage.\n"))
        sys.stderr.flush()
        return ERROR

    def help_text(self, path: Sequence[Command]) -> str:
        return f"{_paragraphs(path[-1].long or path[-1].short)}\n{self.usage_text(path)}"

    def usage_text(self, path: Sequence[Command]) -> str:
        command, name = path[-1], _full_name(path)
        own = command.use[len(command.use.partition(" ")[0]) :].replace(" [options]", "")
        forms = ([own] if command.run or not command.commands else []) + ([" COMMAND"] if command.commands else [])
        parts = ["Usage:\n" + "".join([f"  {name}{form}{'' if command.plain else ' [flags]'}\n" for form in forms])]
        if command.commands:
            parts += _command_sections(command)
        if command.example:
            parts.append("Examples:\n" + "".join([f"  {line}".rstrip() + "\n" for line in command.example.split("\n")]))
        has_global_flags = bool(path[0].commands) and not path[0].run
        owners = path[has_global_flags:] if command.inherits_flags else [command]
        parts.append(_flag_section("Flags", [flag for each in owners for flag in each.flags]))
        if has_global_flags and not command.plain:
            parts += [_flag_section("Global flags", path[0].flags), _paragraphs(self.flags_note)]
        if command.commands:
            parts.append(_paragraphs(f'Run "{name} COMMAND --help" for more about a command.'))
        return "\n".join([part for part in parts if part])


def _full_name(path: Sequence[Command]) -> str:
    return " ".join([each.name for each in path])


def _command_sections(group: Command) -> list[str]:
    shown = {each.name: each.short for each in group.commands if not each.hidden}
    width = max(map(len, shown))
    return [
        f"{title}\n" + "".join([_wrap(shown[name], f"  {name:{width}}  ") for name in names])
        for title, names in (group.sections or {"Commands:": list(shown)}).items()
    ]


def _flag_section(title: str, flags: Sequence[Flag]) -> str:
    rows = {
        flag_label(flag): flag.usage + default_suffix(flag).replace("default ", f"default{_GLUE}")
        for flag in flags
        if not flag.hidden
    }
    width = max(map(len, rows), default=0)
    lines = "".join([_wrap(text, f"{label:{width}}  ") for label, text in rows.items()])
    return lines and f"{title}:\n{lines}"


def _paragraphs(text: str) -> str:
    return "".join([_wrap(line) for line in text.splitlines()])


def _wrap(text: str, label: str = "") -> str:
    """Return the label, and the text wrapped in a column to its right."""
    lines = fill(text, WIDTH, initial_indent=label, subsequent_indent=" " * len(label), break_on_hyphens=False)
    return lines.replace(_GLUE, " ") + "\n"
