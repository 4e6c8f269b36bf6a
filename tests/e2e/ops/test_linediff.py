"""The line diff is correct for any two texts, and takes bounded time."""

import json
import random
import sys
from collections.abc import Callable
from difflib import unified_diff
from types import FrameType
from typing import Any

import pytest

from quorate.ops.keys import linediff
from quorate.ops.keys.linediff import changes
from quorate.ops.keys.rendering import difference


def patched(old: str, hunks: list[str]) -> list[str]:
    """Apply a diff to a text, and return the resulting lines."""
    lines, done, at = old.splitlines(), [], 0
    for line in hunks:
        if line[0] == "@":
            start, _, count = line.split()[1][1:].partition(",")
            begin = int(start) - (count != "0")
            done += lines[at:begin]
            at = begin
            continue
        if line[0] in " -":
            assert lines[at] == line[1:]
            at += 1
        if line[0] in " +":
            done.append(line[1:])
    return done + lines[at:]


def changed(hunks: list[str]) -> int:
    return sum(line[0] in "+-" for line in hunks)


@pytest.mark.parametrize("steps", [linediff.STEPS_MAX, 20, 0])
def test_applying_the_diff_to_the_old_text_gives_the_new_text(steps: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The diff must be correct even if the search for the shortest diff stops early at its step limit."""
    monkeypatch.setattr(linediff, "STEPS_MAX", steps)
    rng = random.Random(1)
    for _ in range(1000):
        letters = rng.choice(["ab", "abcdef", [str(number) for number in range(50)]])
        old = rng.choices(letters, k=rng.randrange(30))
        new = list(old)
        for _ in range(rng.randrange(6)):
            at = rng.randrange(len(new) + 1)
            new[at : at + rng.randrange(3)] = rng.choices(letters, k=rng.randrange(3))
        hunks = changes("\n".join(old), "\n".join(new), rng.randrange(4))
        assert patched("\n".join(old), hunks) == new
        assert bool(hunks) == (old != new)


def test_output_matches_difflib_unified_diff() -> None:
    old = "".join([f"{number}\n" for number in range(60)])
    for new in ("", old.replace("5\n", "five\n"), old + "60\n", "-1\n" + old, old.replace("30\n31\n", "")):
        assert changes(old, new, 3) == list(unified_diff(old.splitlines(), new.splitlines(), lineterm=""))[2:]


def lines_run(act: Callable[[], Any]) -> int:
    """Return how many lines of Python a call executes, as a deterministic measure of its time."""
    count = 0

    def trace(frame: FrameType, event: str, argument: Any) -> Any:
        nonlocal count
        count += event == "line"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        act()
    finally:
        sys.settrace(before)
    return count


def test_twice_as_many_changes_take_twice_the_time() -> None:
    def compare(count: int) -> int:
        old, new = [
            json.dumps([{"name": f"n{number}", "value": number * 7 + seed} for number in range(count)]).encode()
            for seed in (1, 2)
        ]
        found: list[str] = []
        taken = lines_run(lambda: found.extend(difference(old, new)[2:]))
        assert changed(found) == 2 * count
        return taken

    assert compare(400) < 2.2 * compare(200)


@pytest.mark.tier("release")
@pytest.mark.parametrize("letters", ["ab", [str(number) for number in range(500)]])
def test_diff_of_randomly_ordered_lines_takes_bounded_time(letters: Any) -> None:
    """Finding the shortest diff between randomly ordered lines would take quadratic time."""
    rng = random.Random(1)
    old, new = ["\n".join(rng.choices(letters, k=40_000)) for _ in range(2)]
    assert lines_run(lambda: changes(old, new, 3)) < 10 * linediff.STEPS_MAX
