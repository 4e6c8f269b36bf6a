"""The rule of --limit-prefix-growth, on a model of a database whose clients obey it."""

import itertools
import random

import pytest

from quorate.base.units import SECOND
from quorate.mvcc.record_sample import Pick
from quorate.server.autopilot.growth_rule import GrowthRule, Usage
from tests.support.tiers import quick_first

KINDS = [f"/registry/{kind}/default/" for kind in ("pods", "secrets", "configmaps", "services", "jobs")]
PODS = "/registry/pods/web/"
LEAK = "/registry/events/a/"


class Model:
    """A key takes 0.25% of the quota, and the rule decides once per second."""

    def __init__(self, percent: int = 0) -> None:
        self.quota, self.now_ns, self.defragmenting = 400, 0, False
        self.overhead = 1.0
        self.keys: list[Pick] = []
        self.rule, self.decision = GrowthRule([]), []
        self._revisions = itertools.count(1)
        for prefix in itertools.islice(itertools.cycle(KINDS), 4 * percent):
            self.create(prefix)

    def percent(self) -> float:
        return 100 * sum(each.size for each in self.keys) / self.quota

    def limited(self) -> list[str]:
        return [each.prefix.decode() for each in self.decision if each.limited]

    def create(self, prefix: str, sampled: int = 1) -> bool:
        """Create a key, whose size the sample takes to be `sampled`."""
        allowed = not prefix.startswith(tuple(self.limited()))
        if allowed:
            revision = next(self._revisions)
            self.keys.append(Pick(f"{prefix}{revision}".encode(), revision, sampled, 1))
        return allowed

    def delete(self, prefix: str, count: int | None = None) -> None:
        """Delete all keys under a prefix, or the oldest ones."""
        for key in [each for each in self.keys if each.key.startswith(prefix.encode())][:count]:
            self.keys.remove(key)

    def _count(self, prefix: bytes) -> int:
        return sum(each.key.startswith(prefix) for each in self.keys)

    def wait(self, seconds: int = 1) -> None:
        for _ in range(seconds):
            self.now_ns += SECOND
            usage = Usage(self.now_ns, self.quota, list(self.keys), self.overhead, self._count, self.defragmenting)
            self.decision = self.rule.update(usage)

    def fill(self, *prefixes: str, until: int = 100) -> None:
        """Create a key per second under the prefixes in turn, until one is refused."""
        turns = itertools.cycle(prefixes)
        while self.percent() < until and self.create(next(turns)):
            self.wait()


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seed", quick_first(range(30)))
def test_leaks_are_limited_late_kept_by_new_leaders_and_lifted(seed: int) -> None:
    rng = random.Random(seed)
    model = Model(rng.randrange(5, 60))
    for leak in ("/registry/events/", "/other/tenant/"):
        folders = [f"{leak}{number}/" for number in range(rng.choice((1, 5)))]
        expected, rate, warned = folders[0] if len(folders) == 1 else leak, rng.choice((1, 2, 4, 8)), False
        for _ in range(400 // rate):
            before = model.limited()
            for _ in range(rate):
                model.create(rng.choice(folders))
            if rng.random() < 0.05:  # ordinary keys come and go
                del model.keys[0]
                assert model.create(rng.choice(KINDS))
            if rng.random() < 0.05:
                model.rule = GrowthRule(model.decision)
            model.wait()
            assert model.limited() in (before, [expected])
            assert model.percent() <= 92
            if model.limited():
                assert warned
                assert model.percent() >= (90 if rate == 1 else 80)
            warned = warned or bool(model.decision)
        assert model.limited() == [expected]
        if rng.random() < 0.5:
            model.quota *= 2
        else:
            model.delete(leak)
        model.wait(6)
        assert model.decision == []
        model.delete(leak)
        model.quota = 400


@pytest.mark.parametrize(
    "prefixes",
    [
        KINDS,
        ["/a/", "/b/"],
        ["/app/a/", "/app/b/"],
        ["/company/app/a/", "/company/app/b/"],
        ["no-slash-"],
        ["/registry/leases/kube-node-lease/"],
        ["/custom/masterleases/"],
    ],
)
def test_even_growth_roots_and_leases_are_never_limited(prefixes: list[str]) -> None:
    model = Model()
    model.create("compact_rev_key")
    model.fill(*prefixes)
    assert (model.percent(), model.decision) == (100, [])


def test_the_root_of_one_of_several_kubernetes_clusters_is_never_limited() -> None:
    model = Model(50)
    model.create("/second/masterleases/")
    model.fill("/second/pods/", "/second/secrets/")
    assert model.decision == []


@pytest.mark.parametrize(("full", "rate"), [(81, 1), (81, 4), (84, 4)])
def test_the_prefix_that_grew_before_a_leak_is_not_limited(full: int, rate: int) -> None:
    model = Model(50)
    model.fill(KINDS[0], until=full)
    model.wait(60)
    while model.percent() < 100 and not model.limited():
        for _ in range(rate):
            model.create(LEAK)
        model.wait()
    assert model.limited() == [LEAK]


@pytest.mark.parametrize("leak", ["/app/tmp/", "/jobs/"])
@pytest.mark.parametrize("rate", [1, 4])
@pytest.mark.parametrize("full", [72, 76, 81])
def test_a_late_leak_is_reported_first_and_spares_its_sibling(full, rate, leak):
    model = Model(30)
    model.fill("/app/data/", until=full)
    model.wait(60)
    while model.percent() < 100 and not model.limited():
        reported = [each.prefix.decode() for each in model.decision]
        for _ in range(rate):
            model.create(leak)
        model.wait()
    assert model.limited() == reported == [leak]
    model.delete(leak)
    model.wait(6)
    assert model.limited() == []


@pytest.mark.parametrize("rate", [1, 4, 8])
@pytest.mark.parametrize("keys", [1, 9, 13, 25, 40])
def test_a_leak_that_moves_from_child_to_child_ends_with_a_limit_on_the_parent(keys, rate):
    model = Model(30)
    for number in range(400):
        model.create(f"/jobs/{number // keys}/")
        model.wait(number % rate == 0)
    assert model.limited() == ["/jobs/"]
    assert model.percent() <= 95


def test_loading_equal_prefixes_one_after_another_limits_none() -> None:
    model = Model()
    for number in range(1, 11):
        model.fill(f"/data/{number}/", until=10 * number)
    assert (model.percent(), model.decision) == (100, [])


def test_the_growing_prefix_is_limited_and_not_the_largest_even_after_all_members_restart() -> None:
    model = Model()
    model.fill("/large/", until=70)
    model.fill(LEAK)
    assert model.limited() == [LEAK]
    model.rule = GrowthRule([])
    model.wait(60)
    assert model.limited() == []
    model.fill(LEAK)
    assert model.limited() == [LEAK]
    assert model.percent() < 94


@pytest.mark.parametrize(("second", "limits"), [("/b/", [LEAK, "/b/"]), ("/registry/events/b/", ["/registry/events/"])])
def test_a_second_leak_is_limited_too(second: str, limits: list[str]) -> None:
    model = Model(30)
    model.fill(LEAK)
    model.fill(second)
    assert model.limited() == limits
    assert 94 <= model.percent() <= 95


def test_the_newest_keys_are_not_blamed_for_values_that_grow() -> None:
    model = Model(30)
    model.fill(LEAK, until=60)
    for size in range(1, 160):
        model.keys[0] = Pick(b"/log", 1, size, size)
        model.wait()
        assert model.decision == []


def test_a_clean_up_lifts_the_limit_even_if_other_keys_keep_the_database_full() -> None:
    model = Model(82)
    model.fill(LEAK)
    assert model.limited() == [LEAK]
    model.delete(LEAK)
    model.wait(6)
    assert model.limited() == []


def test_a_limit_waits_for_a_defragmentation_as_long_as_it_safely_can() -> None:
    model = Model(30)
    model.defragmenting = True
    model.fill(LEAK)
    assert 92 <= model.percent() <= 95


def with_pods(percent: int) -> Model:
    """Return a database whose newest fifth was under PODS when the leader started."""
    model = Model(percent - 20)
    for _ in range(80):
        model.create(PODS)
    model.wait()
    return model


@pytest.mark.parametrize("percent", [70, 76, 83, 88, *range(90, 100)])
def test_replacing_keys_causes_no_limit(percent: int) -> None:
    rng, model = random.Random(percent), with_pods(percent)
    for _ in range(60):
        batch = rng.randint(1, 3)
        early = rng.randint(0, batch)  # created before the old keys are deleted
        for creates, deletes in ((early, 0), (0, batch), (batch - early, 0)):
            model.delete(PODS, deletes)
            assert all(model.create(PODS, rng.choice((0, 1, 2))) for _ in range(creates))
            model.wait()
        model.overhead = rng.uniform(1, 1.05)
        if rng.random() < 0.1:
            model.rule = GrowthRule(rng.choice((model.decision, [])))


def test_recreating_deleted_keys_causes_no_limit() -> None:
    model = with_pods(95)
    model.delete(PODS, 50)
    model.wait(60)
    model.rule = GrowthRule(model.decision)
    model.fill(PODS, until=96)
    assert model.limited() == []


@pytest.mark.parametrize("drift", ["sample", "fragmentation"])
def test_moving_keys_to_another_prefix_causes_no_limit(drift: str) -> None:
    model = with_pods(91)
    for number in range(80):
        model.delete(PODS, 1)
        assert model.create("/new/", 2 if drift == "sample" and number % 4 == 0 else 1)
        model.overhead = 91 / model.percent() if drift == "sample" else 1 + number / 1000
        model.wait()


def test_a_prefix_that_has_stopped_growing_is_not_limited_when_pages_fragment() -> None:
    model = Model(50)
    model.fill(PODS, until=89)
    model.overhead = 1.05
    model.delete(PODS, 4)
    model.rule = GrowthRule(model.decision)
    model.fill(PODS, until=89)
    assert model.limited() == []


@pytest.mark.parametrize("percent", [85, 90, 95, 98])
def test_a_leak_in_a_full_database_gets_a_third_of_the_room_however_often_the_leader_changes(percent: int) -> None:
    model = with_pods(percent)
    while model.percent() < 100 and model.create(PODS):
        model.rule = GrowthRule(model.decision)
        model.wait()
    assert model.percent() == pytest.approx(percent + max(1, (100 - percent) / 3), abs=0.25)


def test_growth_is_measured_again_after_a_clean_up() -> None:
    model = with_pods(97)
    model.delete(KINDS[1])
    model.delete(PODS, 20)
    model.fill(PODS)
    assert model.percent() == 90
