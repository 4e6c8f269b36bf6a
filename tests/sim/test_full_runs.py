"""Run a few complete simulations, and check that a seed is deterministic. `make sim` runs more seeds."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.base.units import SECOND
from quorate.sched.thresholds import Thresholds, thresholds
from quorate.sim.__main__ import Runner, main
from quorate.sim.plan import NEMESES, Plan
from quorate.sim.run import Run

ROOT = Path(__file__).resolve().parent.parent.parent


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", [2, 3, 5, 6, 7])
def test_simulation_with_random_faults_violates_no_invariant(seed: int) -> None:
    world = Run(Runner(0, [], []).plan(seed))
    world.run()
    assert world.model.index > 50
    assert world.observer.leaders


@pytest.mark.tier("ci")
@pytest.mark.parametrize("tokens", ["simple", "jwt"])
def test_ordinary_users_write_and_are_refused_while_roles_change(tokens: str) -> None:
    plan = Plan(1, 3)
    plan.use_auth()
    plan.duration_ns = 6 * SECOND
    plan.faults, plan.tokens, plan.auth_gap_ns = ["pause"], tokens, SECOND // 5
    world = Run(plan)
    world.run()
    counts = world.counts()
    assert counts["auth changes"] > 15
    for name in ("logins", "writes of ordinary users", "forbidden entries", "renewals", "state checks"):
        assert counts[name] > 0, name


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_bursts_wait_for_admission_and_are_admitted_fairly_and_in_order(seed: int) -> None:
    world = Run(Runner(0, [], [], scenario="floods").plan(seed))
    world.run()
    assert world.counts()["writes that waited"] > 20


def test_each_process_runs_with_its_own_thresholds() -> None:
    plan = Plan(1, 3)
    plan.small_share = 1.0
    world = Run(plan)
    world.start_members()
    world.clock.run_until(world.clock.now_ns + 3 * SECOND)
    seen = []
    for node in world.nodes.values():
        node.loop.call(lambda: seen.append(thresholds()))
    world.clock.run_until(world.clock.now_ns + SECOND)
    names = [name for name in dir(Thresholds()) if not name.startswith("_")]
    values = {tuple(getattr(each, name) for name in names) for each in seen}
    assert len(values) == 3
    assert all(getattr(each, name) != getattr(Thresholds(), name) for each in seen for name in names if "bytes" in name)
    assert all(getattr(thresholds(), name) == getattr(Thresholds(), name) for name in names)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("fault", NEMESES)
def test_simulation_passes_with_each_single_fault_type(fault: str) -> None:
    plan = Plan(1, 3, 4 * SECOND)
    plan.faults = [fault]
    world = Run(plan)
    world.run()
    assert world.nemesis.counts[fault] > 0


@pytest.mark.tier("ci")
def test_simulation_is_deterministic_regardless_of_pythonhashseed() -> None:
    # Changing PYTHONHASHSEED reveals any dependence on string hashes or on the iteration order of sets.
    code = (
        "from quorate.sim.plan import Plan; from quorate.sim.run import Run;"
        "plan = Plan(7, 3, 4_000_000_000); plan.use_auth(); plan.use_small_thresholds();"
        "world = Run(plan); world.run(); print(world.summary())"
    )
    summaries = []
    for hash_seed in ("1", "2"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": os.pathsep.join(sys.path)}
        run = subprocess.run(
            [sys.executable, "-c", code], env=environment, cwd=ROOT, capture_output=True, text=True, check=True
        )
        summaries.append(run.stdout)
    assert summaries[0] == summaries[1]
    assert "trace" in summaries[0]


@pytest.mark.tier("ci")
def test_simulator_command_prints_a_summary(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--seed", "3", "--members", "3"]) == 0
    printed = capsys.readouterr().out
    assert "seed 3 passed: trace " in printed
    assert "seed 3: 3 members" in printed
