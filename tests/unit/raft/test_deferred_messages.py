"""Tests of Raft's `thrifty` option, which omits or defers redundant messages, including when messages are lost."""

import pytest

from quorate.raft.types import MESSAGE_NAMES, MSG_READ_INDEX, REMOVE_NODE, ConfChange, Entry, Message
from tests.unit.raft.group import Group


def busy(count=3, thrifty=True, learners=None):
    """Return a group whose leader, member 1, has served a write and a read. If `thrifty`, it may defer heartbeats."""
    group = Group(count, learners, thrifty=thrifty)
    group.elect(1)
    group[1].raft.may_defer = thrifty
    write(group, 1)
    read(group, 1)
    group[1].node.send_deferred()
    group.settle()
    return group


def messages(group):
    group.delivered.clear()
    group.settle()
    return [(MESSAGE_NAMES[message.type], message.to) for message in group.delivered]


def write(group, member, data=b"x"):
    group[member].node.propose([data])
    return messages(group)


def read(group, member):
    group[member].reads.clear()
    group[member].node.read_index(b"context")
    return messages(group)


def commits(group):
    return [member.raft.log.committed for member in group.members.values()]


@pytest.mark.parametrize(("thrifty", "per_write", "per_read"), [(False, 8, 4), (True, 6, 2)])
def test_message_saving_mode_reduces_the_messages_per_write_and_read(thrifty, per_write, per_read):
    group = busy(thrifty=thrifty)
    assert len(write(group, 1)) == per_write
    assert len(read(group, 1)) == per_read
    assert [state.index for state in group[1].reads] == [group[1].raft.log.last_index()]


@pytest.mark.parametrize(("count", "learners"), [(3, None), (5, None), (3, [3])])
@pytest.mark.parametrize("proposer", [1, 3])
def test_every_member_applies_a_write_without_waiting_for_a_timer_or_another_write(count, learners, proposer):
    group = busy(count, learners=learners)
    write(group, proposer, b"last")
    assert [member.applied[-1].data for member in group.members.values()] == [b"last"] * count
    assert not group[1].raft.deferred


def test_a_write_through_a_follower_adds_only_the_forwarded_proposal():
    group = busy()
    assert write(group, 3) == [("MsgProp", 1), *write(group, 1)]


@pytest.mark.parametrize(("count", "learners"), [(3, None), (5, None), (3, [3])])
def test_reading_follower_learns_the_commit_index_that_its_read_needs(count, learners):
    group = busy(count, learners=learners)
    write(group, 1)
    read(group, 3)
    assert [state.index for state in group[3].reads] == [commits(group)[0]] == [group[3].applied[-1].index]


def test_a_removed_member_learns_of_its_removal():
    group = busy()
    group[1].node.propose_conf_change(ConfChange(0, REMOVE_NODE, 3))
    group.settle()
    assert group[3].raft.removed


def test_read_index_falls_back_to_all_followers_if_the_preferred_one_is_down():
    group = busy()
    group.isolated = {2}
    read(group, 1)
    assert not group[1].reads
    group[1].node.send_deferred()
    group.settle()
    assert len(group[1].reads) == 1
    assert read(group, 1) == [("MsgHeartbeat", 3), ("MsgHeartbeatResp", 1)]


@pytest.mark.parametrize(("count", "learners", "enough"), [(3, None, True), (4, None, False), (3, [3], False)])
def test_follower_read_skips_heartbeats_only_if_follower_and_leader_form_a_quorum(count, learners, enough):
    group = busy(count, learners=learners)
    group.isolated = set(group.members) - {1, 3}
    read(group, 3)
    group[1].node.send_deferred()
    group.settle()
    assert bool(group[3].reads) is enough
    assert ("MsgHeartbeat" not in {MESSAGE_NAMES[message.type] for message in group.delivered}) is enough


def test_deposed_leader_does_not_confirm_its_own_read_index_forwarded_back_to_it():
    group = busy()
    group.isolated = {1}
    group[1].node.step(Message(MSG_READ_INDEX, to=1, frm=1, entries=[Entry(data=b"context")]))
    group[1].reads.clear()
    group.settle()
    assert not group[1].reads


def test_a_lost_acknowledgement_is_repeated_after_a_heartbeat():
    group = busy()
    group[1].node.propose([b"x"])
    for append in group[1].work():
        responses = group[append.to].step(append)
        if append.to == 2:
            group[1].node.step(responses[0])
    group.settle()
    leader = group[1].raft
    assert leader.tracker.progress[3].match == leader.log.last_index() - 1
    group.tick(1, 1)
    assert leader.tracker.progress[3].match == leader.log.last_index()
