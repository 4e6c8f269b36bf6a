"""Command declarations, and cobra's rules for finding the command that a command line names."""

lazy from collections.abc import Callable, Mapping, Sequence
lazy from importlib import import_module
lazy from typing import Any

from quorate.cli.framework.flags import Flag, switch


class Command:
    """A command, or a group of commands.

    - `use` is the usage line, which starts with the name. `short`, `long` and `example` are help texts.
    - `run` names the function that gets the context: "module:function" in the program's package, or
      ".module:function" in quorate.cli.
    - `hidden` leaves the command out of help and completion. `plain` omits " [flags]" from its usage line.
    - `required` lists the flags that must be given. `exact` is the number of arguments (-1: the function checks them),
      and `choices` lists the valid arguments (empty: any).
    - `deprecated` is a notice that is printed on stderr before the command runs.
    - `sections` groups the root's commands in its help, by title. In cobra's layout the root's flags are then shown
      only by the `options` command.
    - `footer` ends the command's help.
    """

    inherits_flags = True  # if False, the flags of the parent commands are not valid here

    # Long: this is a declaration, so it has many parameters. Most commands give four of them.
    def __init__(
        self,
        use: str,
        short: str,
        run: str = "",
        flags: Sequence[Flag] = (),
        commands: Sequence[Command] = (),
        long: str = "",
        example: str = "",
        hidden: bool = False,
        plain: bool = False,
        required: Sequence[str] = (),
        exact: int = -1,
        choices: Sequence[str] = (),
        deprecated: str = "",
        sections: Mapping[str, Sequence[str]] | None = None,
        footer: str = "",
    ) -> None:
        self.use = use
        self.name = use.partition(" ")[0]
        self.short = short
        self.run = run
        self.flags = list(flags)
        self.commands = list(commands)
        self.long = long
        self.example = example
        self.hidden = hidden
        self.plain = plain
        self.required = required
        self.exact = exact
        self.choices = choices
        self.deprecated = deprecated
        self.sections = sections
        self.footer = footer

    def replace(self, **changes: object) -> Command:
        """Return a copy in which some attributes differ, to share a declaration between programs."""
        assert all(hasattr(self, name) for name in changes), changes
        copy = Command(self.use, self.short)
        vars(copy).update(vars(self), **changes)
        return copy

    def load(self, package: str) -> Callable[[Any], Any]:
        module, _, function = self.run.partition(":")
        name = f"quorate.cli{module}" if module.startswith(".") else f"{package}.{module}"
        found: Callable[[Any], Any] = getattr(import_module(name), function)
        return found


COMPLETION = Command(
    "completion [bash|zsh|fish|powershell]",
    "Generate completion script",
    ".framework.completion:run",
    exact=1,
    choices=("bash", "zsh", "fish", "powershell"),
    plain=True,
)


def flags_of(path: Sequence[Command]) -> list[Flag]:
    """Return the flags that a command accepts: its own, those that it inherits, and --help."""
    return [flag for command in (path if path[-1].inherits_flags else path[-1:]) for flag in command.flags] + [
        switch("help", f"help for {path[-1].name}", short="h")
    ]


def find(root: Command, words: Sequence[str], abbreviated: bool = True) -> tuple[list[Command], list[str]]:
    """Return the path from the root to the command that the words name, and the remaining words in order.

    The word after an unknown long flag without "=" is treated as that flag's value. This lets a subcommand's flag come
    before the subcommand.
    """
    path, rest = [root], list(words)
    while path[-1].commands:
        at = word_index(rest, path)
        match = None if at is None else _choose(path[-1], rest[at], abbreviated)
        if at is None or match is None:
            break
        path.append(match)
        del rest[at]
    return path, rest


def word_index(words: Sequence[str], path: Sequence[Command]) -> int | None:
    """Return the index of the first word that is neither a flag nor a flag's value."""
    flags = flags_of(path)
    alone = {f"--{flag.name}" for flag in flags if flag.kind.boolean}
    alone |= {f"-{flag.short}" for flag in flags if flag.kind.boolean}
    at = 0
    while at < len(words):
        word = words[at]
        if word == "--":
            return None
        if word[:1] != "-" and word:
            return at
        takes_value = (word[:2] == "--" and "=" not in word) or (len(word) == 2 and word[0] == "-")
        at += 2 if takes_value and word not in alone else 1
    return None


def _choose(command: Command, word: str, abbreviated: bool) -> Command | None:
    """Return the subcommand with this name, or the only one that it abbreviates. Visible commands take priority."""
    starts = []
    for each in command.commands:
        if each.name == word:
            return each
        if abbreviated and each.name.startswith(word):
            starts.append(each)
    shown = [each for each in starts if not each.hidden] or starts
    return shown[0] if len(shown) == 1 else None
