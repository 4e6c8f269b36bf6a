"""The calculations of `python -m bench.cluster`."""

from collections import Counter

import pytest

from bench.cluster.rates import between, busiest_loop
from bench.cluster.recording import interleave
from bench.cluster.store import ACTIONS, Usage


def test_reads_and_conflicts_are_spread_over_the_writes_of_their_resource():
    pods = [{"op": "put", "key": f"/registry/pods/recorded/{n}", "value": f"pod {n}"} for n in range(4)]
    event = {"op": "put", "key": "/registry/events/recorded/0", "value": "event"}
    others = Counter({("pods", "revision"): 4, ("pods", "conflict"): 2, ("events", "get"): 3, ("leases", "get"): 9})
    steps = list(interleave([*pods[:2], event, *pods[2:]], others))
    half = ["revision", "put", "revision", "conflict", "put"]
    assert [step["op"] for step in steps] == [*half, "get", "get", "get", "put", *half]
    assert [step["value"] for step in steps if step["op"] == "conflict"] == ["pod 1", "pod 3"]


def test_busiest_loop_is_found_in_any_window_and_on_any_member():
    usage = [Usage(second, 0, [second * 0.2, min(max(second - 30, 0), 10) * 0.9], 0, 0, 0) for second in range(101)]
    assert busiest_loop(usage, 10) == pytest.approx(0.9)
    assert busiest_loop(usage, 100) == pytest.approx(0.2)


def test_quiet_times_are_those_that_no_disturbance_covers():
    assert between((0, 10), [(4, 5), (2, 6), (9, 12), (11, 13)]) == [(0, 2), (6, 9)]
    assert between((0, 10), [(0, 1)]) == [(1, 10)]


def test_only_counters_above_zero_are_actions():
    acted = 'quorate_limit_actions_total{action="waited",limit="responses"} 10'
    page = f'# TYPE quorate_limit_actions_total counter\n{acted}\nquorate_autopilot_actions_total{{action="x"}} 0\n'
    assert ACTIONS.findall(page) == [acted]
