"""What has changed between two texts: right whatever they are, and found in bounded time."""

from __future__ import annotations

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
    """Return the lines that a diff makes of a text."""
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
def test_a_diff_leads_from_one_text_to_the_other(steps: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also when there is no time left to look for the shortest one."""
    monkeypatch.setattr(linediff, "STEPS_MAX", steps)
    dice = random.Random(1)
    for _ in range(1000):
        letters = dice.choice(["ab", "abcdef", [str(number) for number in range(50)]])
        old = dice.choices(letters, k=dice.randrange(30))
        new = list(old)
        for _ in range(dice.randrange(6)):
            at = dice.randrange(len(new) + 1)
            new[at : at + dice.randrange(3)] = dice.choices(letters, k=dice.randrange(3))
        hunks = changes("\n".join(old), "\n".join(new), dice.randrange(4))
        assert patched("\n".join(old), hunks) == new
        assert bool(hunks) == (old != new)


def test_it_is_written_as_difflib_writes_it() -> None:
    old = "".join([f"{number}\n" for number in range(60)])
    for new in ("", old.replace("5\n", "five\n"), old + "60\n", "-1\n" + old, old.replace("30\n31\n", "")):
        assert changes(old, new, 3) == list(unified_diff(old.splitlines(), new.splitlines(), lineterm=""))[2:]


def lines_run(act: Callable[[], Any]) -> int:
    """Return how many lines of Python something takes: a measure of time that is always the same."""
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


@pytest.mark.parametrize("letters", ["ab", [str(number) for number in range(500)]])
def test_texts_with_nothing_in_common_but_their_lines(letters: Any) -> None:
    """The fewest changes between such texts take the square of their length to find."""
    dice = random.Random(1)
    old, new = ["\n".join(dice.choices(letters, k=40_000)) for _ in range(2)]
    assert lines_run(lambda: changes(old, new, 3)) < 10 * linediff.STEPS_MAX
