"""Short runs of `make crash`, and tests that its checks detect violations."""

import pytest

from quorate.proto.kv_pb2 import Event, KeyValue
from tests.e2e.crash.disturbances import DISTURBANCES
from tests.e2e.crash.fleet import Fleet
from tests.e2e.crash.harness import Run, make_plan, run
from tests.e2e.crash.history import History, Read, Record, Write

SHORT_RUN_DISTURBANCES = (
    "kill_the_leader",
    "kill_all",
    "stop_the_leader",
    "lag_one_follower",
    "block_inbound_of_one",
    "promote_a_learner",
    "remove_one",
    "replace_at_once",
)


@pytest.mark.tier("release")
@pytest.mark.process
def test_single_member_loses_no_acknowledged_write_when_killed() -> None:
    result = run(Run(Fleet("quorate", 1, 1)), make_plan(1, 1, 4, ("kill_one", "kill_while_starting")))
    assert result.history.acknowledged > 100


@pytest.mark.tier("release")
@pytest.mark.process
def test_three_members_lose_no_acknowledged_write_under_faults_and_membership_changes() -> None:
    plan = make_plan(1, 3, len(SHORT_RUN_DISTURBANCES), SHORT_RUN_DISTURBANCES)
    result = run(Run(Fleet("quorate", 3, 1, election_ms=500)), plan)
    assert result.history.acknowledged > 100


def test_fault_plan_is_determined_by_seed_and_includes_every_fault() -> None:
    plan = list(make_plan(7, 3, 40))
    assert plan == list(make_plan(7, 3, 40))
    assert plan != list(make_plan(8, 3, 40))
    assert len({step.disturbance.name for step in plan}) == len(DISTURBANCES)


# -- Tests of the history checker


def put(key: bytes, tag: bytes, revision: int, created: int = 0, version: int = 1) -> Event:
    kv = KeyValue(
        key=key, value=tag + b" ", mod_revision=revision, create_revision=created or revision, version=version
    )
    return Event(kv=kv)


def deleted(key: bytes, revision: int) -> Event:
    return Event(type=Event.DELETE, kv=KeyValue(key=key, mod_revision=revision))


def write(key: bytes, tag: bytes, revision: int, floor: int = 1) -> Write:
    return Write((key,), tag, 0, 0, floor, revision)


def find_violation(writes: list[Write], events: list[Event], reads: list[Read] | None = None) -> str:
    """Check the events up to revision 9, and return the violation, or "" if there is none."""
    history = History()
    history.add_record(Record(writes=writes, reads=reads or []))
    try:
        history.replay(events, 9)
    except AssertionError as error:
        return str(error)
    return ""


A, B, C, DELETION = write(b"k", b"a", 2), write(b"k", b"b", 3, 2), write(b"k", b"c", 0, 3), write(b"k", b"", 4, 3)


def copies(*writes: Write) -> list[Write]:
    return [Write(one.keys, one.tag, one.size, one.lease, one.floor, one.revision) for one in writes]


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ([put(b"k", b"a", 2), put(b"k", b"b", 3, 2, 2), deleted(b"k", 4)], ""),
        ([put(b"k", b"a", 2), put(b"k", b"b", 3, 2, 2), deleted(b"k", 4), put(b"k", b"c", 7)], ""),
        ([put(b"k", b"a", 2), deleted(b"k", 4)], "acknowledged, and not in the history"),
        ([put(b"k", b"a", 2), put(b"k", b"a", 3, 2, 2)], "applied twice"),
        ([put(b"k", b"a", 2), put(b"k", b"b", 4, 2, 2)], "found at 4"),
        ([put(b"k", b"a", 2), put(b"k", b"c", 3, 2, 2)], "before others"),
        ([put(b"k", b"a", 2), put(b"k", b"b", 3, 2, 3)], "follows"),
        ([put(b"k", b"x", 2)], "never written"),
        ([put(b"k", b"a", 2), deleted(b"k", 3)], "without a delete request"),
        ([put(b"k", b"b", 3), put(b"k", b"a", 2)], "out of order"),
    ],
)
def test_history_checker_detects_lost_duplicate_and_reordered_writes(events: list[Event], expected: str) -> None:
    found = find_violation(copies(A, B, C, DELETION), events)
    assert expected in found
    assert bool(expected) == bool(found)


def test_history_checker_detects_stale_and_wrong_reads() -> None:
    events = [put(b"k", b"a", 2), put(b"k", b"b", 3, 2, 2), deleted(b"k", 4)]
    for read, expected in (
        (Read(2, 2, b"k", events[0].kv), ""),
        (Read(3, 2, b"k", events[1].kv), ""),
        (Read(9, 2, b"k", None), ""),
        (Read(2, 3, b"k", events[0].kv), "stale"),
        (Read(3, 3, b"k", events[0].kv), "Read("),
        (Read(4, 4, b"k", events[1].kv), "Read("),
    ):
        assert expected in find_violation(copies(A, B, DELETION), events, [read])
