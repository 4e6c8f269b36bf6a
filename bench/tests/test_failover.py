"""The check for lost and repeated writes, the report and the arguments of `python -m bench.failover`."""

import pytest

from bench.failover.__main__ import parse_arguments
from bench.failover.results import Round, summary


def one_round(wait_s: float = 0.1, stale_reads: int = 0, **errors: int) -> Round:
    return Round(100, 2, wait_s, errors, stale_reads, acknowledged=["a", "b"], leader_changes=1)


@pytest.mark.parametrize(
    ("versions", "lost", "repeated"),
    [
        ({"a": 1, "b": 1}, set(), set()),
        ({"a": 1, "b": 1, "failed": 1}, set(), set()),
        ({"a": 1, "b": 1, "failed": 2}, set(), {"failed"}),
        ({"a": 1, "failed": 1}, {"b"}, set()),
        ({"a": 2}, {"b"}, {"a"}),
    ],
)
def test_acknowledged_write_must_be_applied_once_and_failed_write_at_most_once(
    versions: dict[str, int], lost: set[str], repeated: set[str]
) -> None:
    found = one_round()
    found.check(versions)
    found.check({"a": 1, "b": 1})  # a correct member does not hide the other member's result
    assert (found.lost, found.repeated, found.correct) == (lost, repeated, not lost and not repeated)


def test_round_with_stale_read_is_incorrect() -> None:
    assert not one_round(stale_reads=1).correct


def test_summary_adds_errors_by_text_and_reports_median_and_longest_wait() -> None:
    rounds = [one_round(7, timeout=2, changed=1), one_round(0.1), one_round(0.2, timeout=3)]
    rounds[0].check({"a": 2})
    assert [line.strip() for line in summary("kill", rounds).splitlines()] == [
        "kill: 6 of 300 requests failed; 50 requests/s",
        "longest wait: 0.200 s in the median round, 7.000 s in all rounds",
        "rounds: 3, leader changes: 3, lost writes: 1, repeated writes: 1, stale reads: 0",
        "5 failed with: timeout",
        "1 failed with: changed",
        "first lost keys: b",
        "first repeated keys: a",
    ]


@pytest.mark.parametrize(
    ("words", "kinds"),
    [("", ["quorate", "upstream"]), ("--only upstream", ["upstream"]), ("--with upstream", ["quorate"])],
)
def test_only_and_with_select_the_servers(words: str, kinds: list[str]) -> None:
    assert parse_arguments(words.split()).kinds == kinds


@pytest.mark.parametrize("words", ["crash", "--rounds 0", "--with /missing/etcd", "--with upstream --only upstream"])
def test_invalid_arguments_are_rejected(words: str) -> None:
    with pytest.raises(SystemExit, match="2"):
        parse_arguments(words.split())
