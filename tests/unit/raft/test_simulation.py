"""Run a fixed number of Raft simulator seeds. `python -m tests.unit.raft.simulator` runs any number."""

import pytest

from tests.unit.raft import simulator

STEPS = 1200


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", range(50))
def test_raft_is_safe_and_live_under_random_faults(seed: int) -> None:
    simulator.run(seed, STEPS)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", range(101, 141, 2))
def test_raft_with_deferred_messages_is_safe_and_live_under_random_faults(seed: int) -> None:
    simulator.run(seed, STEPS, thrifty=True)


def test_simulation_is_deterministic_for_a_seed() -> None:
    one, other = simulator.run(7, 400), simulator.run(7, 400)
    assert [m.node.raft.log.describe() for m in one.members.values()] == [
        m.node.raft.log.describe() for m in other.members.values()
    ]
    assert one.sequence == other.sequence
