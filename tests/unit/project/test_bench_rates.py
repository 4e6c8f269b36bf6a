"""The rounds of `python -m bench.rates`."""

from argparse import Namespace

from bench import rates
from bench.builds import select_setups
from bench.comparison import Comparison


def test_added_round_repeats_the_rows_before_a_doubtful_one() -> None:
    (setup,) = select_setups(["leader/put", "leader/list", "leader/mixed"])
    comparison = Comparison(rates.LIMIT, rounds_max=1)

    def steps_after(*decided: str) -> list[str]:
        for name in decided:
            comparison.add(name, 1, 1)
        return [step.name for step in rates.next_steps(setup, comparison, Namespace(keys=64, scale=1))]

    assert steps_after("leader/put/1", "leader/mixed/64") == ["leader/list/1 cold", "leader/put/1", "leader/list/1"]
    assert steps_after("leader/list/1") == ["leader/list/1 cold"]
    assert steps_after("leader/list/1 cold") == []
