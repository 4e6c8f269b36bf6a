"""Defines a mutation (`Fault`), and applies it to a copy of the source."""

import compileall
import os
import shlex
import shutil
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

ROOT = Path(__file__).resolve().parent.parent.parent
SOURCE = ROOT / "src"
MAX_SEEDS: Final = 100


@dataclass(frozen=True)
class Edit:
    """A text replacement in one source file. The text `before` must occur exactly once in that file."""

    path: str  # relative to src/quorate
    before: str
    after: str

    def apply(self, text: str) -> str:
        """Return `text` with this edit applied. Raises ValueError unless `before` occurs exactly once."""
        count = text.count(self.before)
        if count != 1:
            raise ValueError(f"{self.path}: found {count} times: {self.before!r}")
        return text.replace(self.before, self.after)


@dataclass(frozen=True)
class Seeds:
    """Specifies that the simulator must detect a mutation with one of the seeds `first`..`last`.

    `found` is the first seed that detected the mutation when it was last measured.
    """

    found: int
    options: str = ""
    last: int = MAX_SEEDS
    first: int = 1

    def only(self, seed: int) -> Seeds:
        """Return a run of one seed with the same options."""
        return replace(self, found=seed, first=seed, last=seed)

    def arguments(self) -> list[str]:
        """Return the Python arguments that run the simulator."""
        seeds = f"{self.first}..{self.last}"
        return ["-m", "quorate.sim", "--jobs", "1", "--seeds", seeds, "--autopilot", "off", *self.options.split()]


@dataclass(frozen=True)
class ArchiveSeeds(Seeds):
    """Like `Seeds`, for the model of a backup archive."""

    def arguments(self) -> list[str]:
        """Return the Python arguments that run the model."""
        seeds = f"{self.first}..{self.last}"
        return ["-m", "tests.sim.archive", "--fail-fast", "--seeds", seeds, *self.options.split()]


@dataclass(frozen=True)
class Suite:
    """Specifies the tests that must detect a mutation. `path` holds the pytest arguments that select those tests."""

    path: str

    def arguments(self) -> list[str]:
        """Return the Python arguments that run the tests. Only those that CI runs count."""
        options = ["-x", "--tier=ci", "-p", "no:cacheprovider", "-o", "pythonpath="]
        return ["-m", "pytest", *options, *shlex.split(self.path)]


@dataclass(frozen=True)
class Fault:
    """A mutation: its description, the tests or seeds that must detect it, and its source edits."""

    name: str
    description: str
    finder: Seeds | Suite
    edits: tuple[Edit, ...]

    def files(self) -> set[str]:
        """Return the files that the mutation edits, and the file of its tests, relative to the repository."""
        tests = [self.finder.path.split()[0].partition("::")[0]] if isinstance(self.finder, Suite) else []
        return {*tests, *(f"src/quorate/{edit.path}" for edit in self.edits)}

    def edited(self) -> dict[str, str]:
        """Return the mutated text of each affected file. Raises ValueError if an edit no longer matches the source."""
        texts: dict[str, str] = {}
        for edit in self.edits:
            text = texts.get(edit.path) or (SOURCE / "quorate" / edit.path).read_text()
            texts[edit.path] = edit.apply(text)
        return texts

    def inject(self, source: Path, copy: Path) -> None:
        """Copy the source, and apply the mutation to the copy."""
        shutil.copytree(source, copy, copy_function=os.link)
        for path, text in self.edited().items():
            (copy / "quorate" / path).unlink()  # writing through the link would change the original
            (copy / "quorate" / path).write_text(text)


def one_edit(name: str, description: str, finder: Seeds | Suite, path: str, before: str, after: str) -> Fault:
    """Return a mutation that replaces one text."""
    return Fault(name, description, finder, (Edit(path, before, after),))


def compiled_source(folder: Path) -> Path:
    """Copy the source and compile it to bytecode, so that each mutation recompiles only the files that it changes."""
    copy = folder / "original"
    shutil.copytree(SOURCE, copy, ignore=shutil.ignore_patterns("*.so", "*.egg-info", "__pycache__"))
    compileall.compile_dir(copy, quiet=1)
    return copy
