"""The rule by which `bench.instructions` decides, and its error rates in a seeded model of the noise."""

import math
import random
from statistics import mean, median

import pytest

from bench import instructions
from bench.comparison import Comparison, order
from bench.verdict import ROUNDS_MAX, Verdict, decide, median_interval

TRIALS = 1000


def noisy_ratio(rng: random.Random, true_ratio: float, noise: float) -> float:
    """Return a round's ratio with this standard deviation. One round in ten is also off by a factor of up to 3."""
    outlier = 3 ** rng.uniform(-1, 1) if rng.random() < 0.1 else 1
    return true_ratio * rng.lognormvariate(0, noise) * outlier


def simulate(limit: float, true_ratio: float, noise: float) -> list[Verdict]:
    """Return the verdicts of many runs of a row. Like the benchmarks, each run asks after every round."""
    rng, verdicts = random.Random(1), []
    for _ in range(TRIALS):
        ratios: list[float] = []
        while (verdict := decide(ratios, limit)) is None:
            ratios.append(noisy_ratio(rng, true_ratio, noise))
        verdicts.append(verdict)
    return verdicts


@pytest.mark.parametrize(
    ("count", "ends"), [(5, (0, math.inf)), (6, (1, 6)), (8, (1, 8)), (9, (2, 8)), (20, (6, 15)), (30, (10, 21))]
)
def test_interval_has_the_ranks_of_the_sign_test(count: int, ends: tuple[float, float]) -> None:
    assert median_interval(range(count, 0, -1)) == ends


def test_unchanged_row_rarely_fails_and_a_loss_rarely_passes() -> None:
    assert mean(not verdict.passed for verdict in simulate(instructions.LIMIT, 1, 0.05)) <= 0.002
    assert mean(verdict.passed for verdict in simulate(instructions.LIMIT, 1.1, 0.05)) <= 0.005


def test_the_same_noise_misleads_a_median_of_five_rounds() -> None:
    rng = random.Random(1)
    assert mean(median(noisy_ratio(rng, 1, 0.05) for _ in range(5)) > instructions.LIMIT for _ in range(TRIALS)) > 0.02


def test_row_at_the_limit_usually_stays_doubtful_despite_repeated_looks() -> None:
    assert mean(verdict.doubtful for verdict in simulate(instructions.LIMIT, instructions.LIMIT, 0.05)) > 0.8


def test_outlier_adds_three_rounds() -> None:
    assert decide([100] + [1] * 7, 1.05) is None
    assert decide([100] + [1] * 8, 1.05) == Verdict(passed=True, doubtful=False)


@pytest.mark.parametrize(
    ("new", "line"),
    [
        ([104], "put 100 104 1.040 1.040-1.040 6 passed"),
        ([106], "put 100 106 1.060 1.060-1.060 6 FAILED"),
        ([90, 110], "put 100 100 1.000 0.900-1.100 30 passed (doubtful)"),
        ([100, 120], "put 100 110 1.100 1.000-1.200 30 FAILED (doubtful)"),
    ],
)
def test_row_is_printed_with_its_verdict(new: list[int], line: str, capsys: pytest.CaptureFixture[str]) -> None:
    comparison, figures = Comparison(instructions.LIMIT, ROUNDS_MAX), new * ROUNDS_MAX
    while comparison.needs_round("put"):
        comparison.add("put", 100, figures.pop())
    assert capsys.readouterr().out.split() == line.split()
    assert comparison.conclude("slower") == ("passed" in line)
    out, err = capsys.readouterr()
    assert ("put" in out, "slower: put" in err) == ("doubtful" in line, "FAILED" in line)


def test_builds_alternate() -> None:
    assert [order(number) for number in range(2)] == [("old", "new"), ("new", "old")]
