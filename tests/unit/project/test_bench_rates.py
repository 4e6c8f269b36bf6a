"""The verdict of `python -m bench.rates`."""

import pytest

from bench import rates


@pytest.mark.parametrize(
    ("new", "passes"), [([200, 400, 100], True), ([85, 20, 45], True), ([75, 150, 500], False)], ids=str
)
def test_row_fails_if_most_rounds_lose_over_a_fifth_of_the_rate(new, passes, capsys):
    assert rates.report("list", [100, 200, 50], new) == passes
    assert ("below the limit" in capsys.readouterr().out) != passes
