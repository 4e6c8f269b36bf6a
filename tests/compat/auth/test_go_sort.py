"""`go_sorted` arranges equal items as Go's `sort.Sort` does, which decides the stored order of a role's permissions."""

import os
import random
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.base.gosort import go_sorted

pytestmark = [pytest.mark.tier("ci"), pytest.mark.skipif(not shutil.which("go"), reason="needs Go")]


def worst_case(rng: random.Random, length: int) -> list[int]:
    """Return values that make every split lopsided, so that heapsort gets a span with many equal values.

    This is McIlroy's adversary: an item stays greater than all others until a comparison forces it to get a value.
    """
    values = [length] * length
    values[1] = 0  # an early inversion, so that the input does not turn out to be sorted
    assigned, candidate = 1, 0

    def less(one: int, other: int) -> bool:
        nonlocal assigned, candidate
        if values[one] == values[other] == length:
            values[one if one == candidate else other] = assigned
            assigned += 1
        candidate = next((each for each in (one, other) if values[each] == length), candidate)
        return values[one] < values[other]

    go_sorted(range(length), less)
    return [value if value < length * 2 // 3 else length + rng.randrange(5) for value in values]


def inputs(rng: random.Random) -> Iterator[list[int]]:
    """Yield lists with equal values, of every length around the algorithm's thresholds, and in every pattern."""
    for length in [*range(70), *(rng.randrange(70, 400) for _ in range(30))]:
        for distinct in (2, length // 6 + 1, length + 1):
            values = [rng.randrange(distinct) for _ in range(length)]
            ascending = sorted(values)
            yield values
            yield ascending[::-1]
            yield ascending[::2] + ascending[::-2]
            yield [*ascending, rng.randrange(distinct)]  # a grant
            for _ in range(min(length, rng.randrange(1, 8))):
                ascending[rng.randrange(length)] = rng.randrange(distinct)
            yield ascending
        yield [rng.randrange(length) if rng.random() < 0.1 else value for value in range(length, 0, -1)]
        if length > 30:
            yield worst_case(rng, length)


def sorted_positions(values: list[int]) -> list[int]:
    return go_sorted(range(len(values)), lambda one, other: values[one] < values[other])


def test_equal_items_end_up_in_the_same_order_as_in_go() -> None:
    cases = list(inputs(random.Random(1)))
    done = subprocess.run(
        ["go", "run", "-trimpath", str(Path(__file__).with_name("go_sort.go"))],
        input="".join(" ".join(map(str, values)) + "\n" for values in cases),
        env={**os.environ, "CGO_ENABLED": "0"},  # as in `make upstream`, whose build cache is then used
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    for values, line in zip(cases, done.stdout.splitlines(), strict=True):
        assert sorted_positions(values) == list(map(int, line.split())), values
