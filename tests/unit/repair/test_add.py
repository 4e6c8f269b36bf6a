"""Tests of what `quorate member add` plans and refuses. Its steps are those of `replace`."""

import pytest

from quorate.base.promotion_mark import with_promotion_mark
from quorate.ops.repair.replace_plan import Request, TakenError, make_plan
from tests.unit.repair.fake import FIRST_ID, FakeSession, url


@pytest.mark.parametrize(
    ("states", "adds", "is_done"),
    [
        ("up up", True, False),
        ("up up unstarted", False, False),
        ("up up learner", False, False),
        ("up up up", False, True),
    ],
)
def test_add_continues_where_it_stopped(states: str, adds: bool, is_done: bool) -> None:
    plan = make_plan(FakeSession(states).state, Request("m3", (url(3),), only_adds=True))
    assert (plan.remove, plan.present is None, plan.is_done) == (None, adds, is_done)


@pytest.mark.parametrize(
    ("states", "target", "number"),
    [
        ("up up down", "m3", 3),
        ("up up down", "m3", 9),
        ("up up up", "m3", 9),
        ("up up hidden", "m3", 9),
        ("up up learner", "m3", 9),
        ("up up up", f"{FIRST_ID + 3:x}", 3),
        ("up up down", f"0{FIRST_ID + 3:X}", 3),
    ],
)
def test_add_refuses_the_name_or_id_of_another_member(states: str, target: str, number: int) -> None:
    with pytest.raises(TakenError, match="m3 is already a member"):
        make_plan(FakeSession(states).state, Request(target, (url(number),), only_adds=True))


def test_add_keeps_another_unstarted_learner() -> None:
    plan = make_plan(FakeSession("up up unstarted").state, Request("m4", (url(4),), only_adds=True))
    assert (plan.remove, plan.present) == (None, None)
    assert "quorate member replace" in plan.warnings[0]


@pytest.mark.parametrize("is_learner", [False, True])
def test_add_refuses_an_unstarted_member_that_replace_would_remove(is_learner: bool) -> None:
    view = FakeSession("up up up unstarted").state
    member = view.nodes[3].member
    member.isLearner, member.ID = is_learner, with_promotion_mark(member.ID, True)
    assert make_plan(view, Request("m4", (url(4),), stays_learner=True)).remove is view.nodes[3]
    with pytest.raises(TakenError, match="has never started"):
        make_plan(view, Request("m4", (url(4),), stays_learner=True, only_adds=True))
