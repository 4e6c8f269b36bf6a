"""Run a fixed number of Raft simulator seeds. `python -m tests.unit.raft.simulator` runs any number."""

from __future__ import annotations

import pytest

from tests.unit.raft import simulator

STEPS = 1200


@pytest.mark.parametrize("seed", range(50))
def test_a_world(seed: int) -> None:
    simulator.run(seed, STEPS)


@pytest.mark.parametrize("seed", range(101, 141, 2))
def test_a_thrifty_world(seed: int) -> None:
    simulator.run(seed, STEPS, thrifty=True)


def test_a_seed_is_a_world() -> None:
    one, other = simulator.run(7, 400), simulator.run(7, 400)
    assert [m.node.raft.log.describe() for m in one.members.values()] == [
        m.node.raft.log.describe() for m in other.members.values()
    ]
    assert one.sequence == other.sequence
