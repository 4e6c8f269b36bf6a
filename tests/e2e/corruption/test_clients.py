"""A short run of the cases of `make corruption` that use real processes."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.e2e.corruption import damage
from tests.e2e.corruption.clients import RIGHT, STOPPED, TIMEOUTS_S, WRONG, Bench, Case, is_failure
from tests.e2e.corruption.places import elements

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Iterator[Bench]:
    monkeypatch.setitem(TIMEOUTS_S, "upstream", TIMEOUTS_S["quorate"])
    with closing(Bench()) as made:
        yield made


def large_value(_rng: object, content: bytes, _unit: int) -> bytes:
    """Flip a bit in the middle of the latest large value, which a start need not read."""
    entry = [each for each in elements(content) if each.end - each.value > 2 * damage.PAGE][-1]
    at = entry.value + damage.PAGE
    return content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :]


@pytest.mark.parametrize(("server", "verdict"), [("quorate", STOPPED), ("upstream", WRONG)])
def test_flipped_value_stops_quorate_and_reaches_the_clients_of_upstream(
    bench: Bench, server: str, verdict: str
) -> None:
    assert bench.run(server, Case(1, None, is_running=True)) == (RIGHT, "")
    for is_running in (False, True):
        assert bench.run(server, Case(1, large_value, is_running))[0] == verdict


@pytest.mark.tier("release")
def test_no_client_gets_a_wrong_answer_from_a_corrupt_database(bench: Bench) -> None:
    found = {seed: bench.run("quorate", Case.draw(seed)) for seed in range(1, 41)}
    assert {seed: each for seed, each in found.items() if is_failure("quorate", each[0])} == {}
    assert {verdict for verdict, _ in found.values()} == {RIGHT, STOPPED}
