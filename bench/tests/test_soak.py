"""The rule by which `python -m bench.soak` decides whether a process is level."""

from collections.abc import Callable

import pytest

from bench.soak import __main__ as soak
from bench.soak.growth import Sample, growths, table

REQUESTS = 10_000_000
ROUND = 50_000
MB = 1_000_000
Curve = Callable[[int], int]


def saw_tooth(requests: int, period: int = 330_000) -> int:
    return 60 * MB + 20 * MB * (requests % period) // period


def samples(
    name: str = "m1", memory: Curve = saw_tooth, descriptors: Curve = lambda _: 40, threads: Curve = lambda _: 7
) -> list[Sample]:
    return [Sample(name, n, 0, memory(n), descriptors(n), threads(n)) for n in range(ROUND, REQUESTS + 1, ROUND)]


def growing(taken: list[Sample]) -> list[tuple[str, str]]:
    return [(row.process, row.resource) for row in growths(taken) if not row.level]


@pytest.mark.parametrize("period", [170_000, 230_000, 330_000, 410_000, 470_000])
@pytest.mark.parametrize(
    ("leak", "expected"), [(0, []), (3, [("m1", "anonymous_bytes")]), (6, [("m1", "anonymous_bytes")])]
)
def test_leak_is_told_apart_from_a_saw_tooth(period: int, leak: int, expected: list[tuple[str, str]]) -> None:
    assert growing(samples(memory=lambda n: saw_tooth(n, period) + leak * n)) == expected


@pytest.mark.parametrize(
    "memory",
    [
        pytest.param(lambda n: saw_tooth(n) + 10 * min(n, REQUESTS // 2), id="buffer that fills in the first half"),
        pytest.param(lambda n: saw_tooth(n) + 500 * MB * (n == REQUESTS), id="peak at the end"),
        pytest.param(lambda n: 200 * MB - 6 * n, id="shrinking"),
    ],
)
def test_bounded_memory_is_level(memory: Curve) -> None:
    assert growing(samples(memory=memory)) == []


def test_each_process_and_resource_is_judged_separately() -> None:
    taken = [
        *samples("m1", descriptors=lambda n: 40 + n // (4 * ROUND)),
        *samples("m2", descriptors=lambda n: 40 + n // ROUND % 30, threads=lambda n: 7 + (n > 7_000_000)),
        *samples("m2 agent", threads=lambda n: 1 + n // 1_000_000),
    ]
    assert growing(taken) == [("m1", "descriptors"), ("m2 agent", "threads")]


def test_run_with_too_few_samples_has_no_result() -> None:
    with pytest.raises(ValueError, match="m1 has fewer than 3 samples in a quarter"):
        growths(samples()[::25])


def test_table_shows_the_rise_and_its_limit() -> None:
    lines = table(growths(samples(memory=lambda n: 6 * n))).splitlines()
    assert lines[2:4] == [
        "| m1 | anonymous MB | 37.6 | 52.6 | 15.0 | 5.0 | GROWS |",
        "| m1 | descriptors | 40.0 | 40.0 | 0.0 | 10.0 | level |",
    ]


@pytest.mark.parametrize(
    ("words", "resource", "status"), [([], "memory", 1), (["--short"], "memory", 0), (["--short"], "descriptors", 1)]
)
def test_short_form_judges_everything_except_memory(
    words: list[str], resource: str, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(soak, "run", lambda *_: samples(**{resource: lambda n: 10 * n}))
    monkeypatch.setattr("sys.argv", ["soak", *words])
    assert soak.main() == status
