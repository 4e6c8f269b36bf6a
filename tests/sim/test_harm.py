"""A short search for harm, and the rule that it applies. `make sim SCENARIO=harm` runs more seeds."""

import pytest

from quorate.base.units import SECOND
from quorate.errors import TIMEOUT
from quorate.sim.harm.clients import Attempt
from quorate.sim.harm.plan import HarmPlan, Load
from quorate.sim.harm.run import HarmRun
from quorate.sim.harm.verdict import excused_period, harmed, judge

WRITER = Load("app0", "put", 0, 0, 0, value_bytes=200_000, in_flight=8, per_s=1_000)


def attempt(began_s, took_s, error=None):
    return Attempt(WRITER, "PutRequest", began_s * SECOND, 4 * SECOND, int(took_s * SECOND), error)


def plan_with_outage(seconds):
    plan = HarmPlan(1, 3)
    plan.outage_ns, plan.duration_ns = seconds * SECOND, 30 * SECOND
    return plan


@pytest.mark.tier("release")
def test_shipped_settings_fail_no_request():
    verdicts = [judge(seed) for seed in range(1, 9)]
    assert [each.harm for each in verdicts] == [""] * 8
    for name in ("judged seeds", "of them with an outage", "writes that waited"):
        assert sum(each.counts[name] for each in verdicts) > 0, name


def test_seed_is_judged_only_if_the_plain_run_needs_at_most_half_of_each_deadline():
    assert excused_period(plan_with_outage(0), [attempt(1, 2)]) == range(0)
    for slow in (attempt(1, 2.1), attempt(1, 1, TIMEOUT), attempt(1, 0)):
        assert excused_period(plan_with_outage(0), [slow]) is None
        assert excused_period(plan_with_outage(5), [slow]) is None
    assert excused_period(plan_with_outage(5), [attempt(25, 3)]) is None


def test_failures_are_excused_from_the_outage_until_shortly_after_the_plain_run_has_recovered():
    excused = excused_period(plan_with_outage(5), [attempt(11, 3)])
    before, *during, after = (attempt(began_s, 2, TIMEOUT) for began_s in (1, 3, 14, 15))
    hanging = attempt(5, 0)
    assert harmed([before, *during, after, hanging], excused) == [before, after, hanging]


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("link", "disk"), [(1_000_000, 0), (0, 2_000_000)])
def test_link_or_disk_sets_the_pace(link, disk):
    plan = HarmPlan(1, 3)
    plan.link_bytes_per_s, plan.disk_bytes_per_s, plan.loads = link, disk, [WRITER]
    plan.event, plan.delay_ms, plan.quota_bytes, plan.filled_bytes, plan.compaction_ns = "", 0, 0, 0, 0
    stored = [each for each in HarmRun(plan).run(False) if each.began_ns + each.took_ns < plan.duration_ns]
    assert 0.3e6 < len(stored) * WRITER.value_bytes * SECOND / plan.duration_ns < 1.2e6
