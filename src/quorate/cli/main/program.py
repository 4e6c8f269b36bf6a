"""The entry point of `quorate`.

A passthrough command (`server`, `ctl`, `utl`, `certs`, `benchmark`) calls the other program's `main` in this process,
before any signal handler or stream is changed. So signals, stdin, exit codes and PID 1 behave as in that program.
"""

import sys
lazy from collections.abc import Sequence
lazy from typing import NoReturn

from quorate.cli.framework.command import Command, find, word_index
from quorate.cli.framework.guide import GuidedProgram
from quorate.cli.framework.process import run_process
from quorate.cli.main.commands import ROOT, Passthrough
from quorate.cli.shared.flags import FLAGS_NOTE
from quorate.cli.shared.program import ClusterProgram
lazy from quorate.cli.etcdctl.commands import ROOT as ETCDCTL
lazy from quorate.cli.etcdutl.commands import ROOT as ETCDUTL

# Commands that users expect from other tools, and what does their job.
_EQUIVALENTS = {
    "quorate status": ["doctor", "top", "ctl endpoint status --cluster -w table"],
    "quorate health": ["doctor", "ctl endpoint health --cluster"],
    "quorate member list": ["quorate ctl member list -w table"],
    "quorate member promote": ["quorate member replace NAME", "quorate ctl member promote"],
    "quorate member update": ["quorate ctl member update"],
    "quorate backup status": ["quorate backup list"],
}


class Quorate(GuidedProgram, ClusterProgram):
    """Runs Quorate's own commands."""

    package = "quorate.cli.quorate"
    abbreviates = False  # a new command would break scripts that abbreviate
    flags_note = FLAGS_NOTE

    def suggestions(self, path: Sequence[Command], word: str) -> list[str]:
        """If the word is a command of etcdctl or etcdutl, or of `quorate` itself, suggest that command."""
        if equivalents := _EQUIVALENTS.get(" ".join([*[each.name for each in path], word])):
            return equivalents
        if len(path) > 1 and any(each.name == word for each in ROOT.commands):
            return [f"{ROOT.name} {word}"]
        elsewhere = [
            f"{name} {word}"
            for name, root in (("ctl", ETCDCTL), ("utl", ETCDUTL))
            if len(path) == 1 and any(each.name == word for each in root.commands)
        ]
        return elsewhere or super().suggestions(path, word)


def _expand_aliases(words: list[str]) -> list[str]:
    """Rewrite `--version` to `version`, and `help ctl get` to `ctl get --help`."""
    if words == ["--version"]:
        return ["version"]
    at = word_index(words, [ROOT])
    if at is not None and words[at] == "help":
        topic = words[at + 1 :]
        if isinstance(find(ROOT, topic, abbreviated=False)[0][-1], Passthrough):
            return [*topic, "--help"]
    return words


def main() -> NoReturn:
    words = _expand_aliases(sys.argv[1:])
    path, rest = find(ROOT, words, abbreviated=False)
    command = path[-1]
    if isinstance(command, Passthrough):
        # The server also reports sys.argv in its log, to the journal and at /debug/vars.
        sys.argv[:] = [command.argv0, *rest]
        sys.exit(command.main())
    run_process(lambda _: Quorate(ROOT).run(words))


if __name__ == "__main__":
    main()
