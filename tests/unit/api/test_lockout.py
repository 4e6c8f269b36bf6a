"""A simulated member ends the Watch and Observe streams of a user who has lost its permission, and no others."""

import pytest

from quorate import errors
from quorate.api.lockout import STEP_CHECKS, Lockout
from quorate.base.units import SECOND
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from quorate.proto.v3election_pb2 import LeaderRequest
from quorate.sched.scheduler import MORE
from quorate.server.shared.config import ServerConfig
from quorate.wire.rpc import SHARED_WATCH
from tests.compat.auth.simulated import AUTH, KV, READ, WRITE, Call, SimulatedMember, member_with_auth

WATCH, OBSERVE = "/etcdserverpb.Watch/Watch", "/v3electionpb.Election/Observe"
LOSSES = {
    "UserDelete": pb.AuthUserDeleteRequest(name="u"),
    "UserRevokeRole": pb.AuthUserRevokeRoleRequest(name="u", role="r"),
    "RoleDelete": pb.AuthRoleDeleteRequest(role="r"),
    "RoleRevokePermission": pb.AuthRoleRevokePermissionRequest(role="r", key=b"a", range_end=b"c"),
    "RoleGrantPermission": pb.AuthRoleGrantPermissionRequest(
        name="r", perm=Permission(permType=WRITE, key=b"a", range_end=b"c")
    ),
}


def create(key: bytes, **fields: int) -> pb.WatchRequest:
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, **fields))


def open_stream(member: SimulatedMember, path: str, request: object, metadata: dict, name: str | None = None) -> Call:
    call = Call(metadata, path.encode())
    call.name = name
    member.router.methods[call.path].stream(call)
    call.receive(request)
    member.loop.settle()
    return call


def streams(member: SimulatedMember, root: bytes, token: bytes = b"", name: str | None = None) -> list[Call]:
    """Open a Watch and an Observe stream for the key "a/leader"."""
    member.call(KV + "Put", pb.PutRequest(key=b"a/leader"), root)
    requests = {WATCH: create(b"a/leader"), OBSERVE: LeaderRequest(name=b"a")}
    return [open_stream(member, *each, {b"token": token} if token else {}, name) for each in requests.items()]


def served_later(member: SimulatedMember, calls: list[Call]) -> list[bool]:
    """Return whether each stream gets a value that is written 15 s from now."""
    member.loop.advance(15 * SECOND)
    for call in calls:
        call.messages.clear()
    member.call(KV + "Put", pb.PutRequest(key=b"a/leader", value=b"new"), member.log_in("root"))
    member.loop.settle()
    return [b"new" in b"".join(call.messages) for call in calls]


def lose(member: SimulatedMember, root: bytes, method: str = "UserRevokeRole") -> None:
    member.call(AUTH + method, LOSSES[method], root)


@pytest.mark.parametrize("method", LOSSES)
def test_streams_end_as_at_a_restart(method: str) -> None:
    member, root, user = member_with_auth(ServerConfig(client_cert_auth=True))
    calls = [*streams(member, root, user), *streams(member, root, name="u"), *streams(member, root, root)]
    lose(member, root, method)
    assert served_later(member, calls) == [False] * 4 + [True] * 2
    assert [call.error for call in calls] == [errors.STOPPED] * 4 + [None] * 2
    assert len(member.server.watch_hub.streams) == 2


def test_short_revocations_a_new_password_and_an_invalid_token_end_nothing() -> None:
    member, root, user = member_with_auth()
    calls = streams(member, root, user)
    member.call(AUTH + "UserChangePassword", pb.AuthUserChangePasswordRequest(name="u", password="new"), root)
    assert member.error(KV + "Range", pb.RangeRequest(key=b"a"), user) is errors.INVALID_AUTH_TOKEN
    for _ in range(4):
        lose(member, root)
        member.call(KV + "DeleteRange", pb.DeleteRangeRequest(key=b"a/leader"), root)  # the leader changes
        member.loop.advance(5 * SECOND)
        member.call(KV + "Put", pb.PutRequest(key=b"a/leader"), root)
        member.call(AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role="r"), root)
    assert served_later(member, calls) == [True, True]
    lose(member, root)
    assert served_later(member, calls) == [False, False]


def test_streams_from_before_auth_enable_continue() -> None:
    member, root, _ = member_with_auth(ServerConfig(client_cert_auth=True))
    member.call(AUTH + "AuthDisable", pb.AuthDisableRequest(), root)
    calls = [*streams(member, b""), *streams(member, b"", name="u")]
    member.enable()
    lose(member, member.log_in("root"), "UserDelete")
    assert served_later(member, calls) == [True] * 4


def test_nothing_ends_while_authentication_is_disabled() -> None:
    member, root, user = member_with_auth()
    calls = streams(member, root, user)
    lose(member, root)
    member.call(AUTH + "AuthDisable", pb.AuthDisableRequest(), root)
    member.loop.advance(15 * SECOND)
    assert not any(call.ended for call in calls)


def test_canceled_and_compacted_watches_do_not_end_their_stream() -> None:
    member, root, user = member_with_auth()
    member.add_role("kept", (READ, b"a/leader", b""), token=root)
    member.call(AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role="kept"), root)
    calls = canceled, compacted, active = [streams(member, root, user)[0] for _ in range(3)]
    member.call(KV + "Compact", pb.CompactionRequest(revision=3), root)
    canceled.receive(create(b"b", watch_id=7))
    canceled.receive(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=7)))
    compacted.receive(create(b"b", start_revision=1))
    active.receive(create(b"b"))
    lose(member, root)
    member.loop.advance(15 * SECOND)
    assert [denied(call) for call in calls] == [[], [], [1]]
    assert served_later(member, calls) == [True, True, True]


def denied(call: Call) -> list[int]:
    """Return the IDs of the watches that were canceled for lack of permission, in a way that clients report."""
    sent = [pb.WatchResponse.FromString(each) for each in call.messages]
    return [each.watch_id for each in sent if each.cancel_reason.endswith("denied") and each.compact_revision]


def grant_separately(member: SimulatedMember, root: bytes, *keys: str) -> None:
    """Let the user read each key through a role with the key's name."""
    for key in keys:
        member.add_role(key, (READ, key.encode(), b""), token=root)
        member.call(AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role=key), root)


def test_only_the_denied_watches_are_canceled_until_none_is_permitted() -> None:
    member, root, user = member_with_auth()
    grant_separately(member, root, "x", "y")
    call = open_stream(member, WATCH, create(b"a/leader", prev_kv=True, progress_notify=True), {b"token": user})
    for key in (b"x", b"a/leader", b"y"):
        call.receive(create(key))
    lose(member, root)
    member.loop.advance(7 * SECOND)
    member.call(AUTH + "UserRevokeRole", pb.AuthUserRevokeRoleRequest(name="u", role="y"), root)
    member.loop.advance(4 * SECOND)  # the sweep runs while "y" is briefly revoked
    member.call(AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role="y"), root)
    assert denied(call) == [0, 2]
    assert served_later(member, [call]) == [False]
    for key in (b"x", b"y"):
        member.call(KV + "Put", pb.PutRequest(key=key), root)
    assert [pb.WatchResponse.FromString(each).watch_id for each in call.messages] == [1, 3]
    member.call(AUTH + "RoleDelete", pb.AuthRoleDeleteRequest(role="x"), root)
    member.loop.advance(15 * SECOND)
    assert (denied(call), call.ended) == ([1], False)
    member.call(AUTH + "RoleDelete", pb.AuthRoleDeleteRequest(role="y"), root)
    member.loop.advance(15 * SECOND)
    assert (denied(call), call.error) == ([1], errors.STOPPED)


def test_stream_whose_watches_are_all_denied_ends_without_cancellations() -> None:
    member, root, user = member_with_auth()
    call = open_stream(member, WATCH, create(b"a"), {b"token": user})
    call.receive(create(b"b"))
    lose(member, root)
    member.loop.advance(15 * SECOND)
    assert (denied(call), call.error) == ([], errors.STOPPED)


@pytest.mark.parametrize(
    ("key", "shared_id", "continues"), [(b"a/leader", b"1", True), (b"a/leader", b"2", False), (b"x", b"1", False)]
)
def test_shared_watch_continues_only_for_another_user_who_may_read_it(key, shared_id, continues) -> None:
    member, root, user = member_with_auth()
    member.add_role("other", (READ, key, b""), token=root)
    member.add_user("v", "other", token=root)
    shared = open_stream(member, WATCH, create(b"a/leader"), {b"token": user, SHARED_WATCH: b"1"})
    open_stream(member, WATCH, create(key), {b"token": member.log_in("v"), SHARED_WATCH: shared_id}).reset()
    lose(member, root)
    assert served_later(member, [shared]) == [continues]
    member.call(AUTH + "UserDelete", pb.AuthUserDeleteRequest(name="v"), root)
    assert served_later(member, [shared]) == [False]


def test_streams_are_checked_again_at_auth_enable() -> None:
    member, root, user = member_with_auth()
    calls = [*streams(member, root, user), *streams(member, root, root)]
    member.call(AUTH + "AuthDisable", pb.AuthDisableRequest(), root)
    lose(member, b"", "UserDelete")
    member.loop.advance(15 * SECOND)
    member.enable()
    assert served_later(member, calls) == [False, False, True, True]


@pytest.mark.parametrize("catches_up", [True, False])
def test_sweep_waits_for_a_read_index_for_a_bounded_time(catches_up: bool) -> None:
    member, root, user = member_with_auth()
    if not hasattr(member.server.reads, "__dict__"):
        pytest.skip("a compiled method cannot be replaced")
    calls, waiting = streams(member, root, user), []
    lose(member, root)
    member.server.reads.linearizable = waiting.append
    member.loop.advance(9 * SECOND + SECOND // 2)
    if catches_up:
        member.call(AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role="r"), root)
        waiting.pop()(None)
    member.loop.advance(3 * SECOND)
    assert [call.ended for call in calls] == [not catches_up] * 2


@pytest.mark.parametrize("our_proxy", [False, True])
def test_last_responses_tell_each_watch_of_a_proxy_where_to_resume(our_proxy: bool) -> None:
    member, root, user = member_with_auth()
    member.add_role("kept", (READ, b"x", b"\0"), token=root)
    member.call(AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role="kept"), root)
    both = {"prev_kv": True, "progress_notify": True}
    metadata = {b"token": user} | ({SHARED_WATCH: b"1"} if our_proxy else {})
    call = open_stream(member, WATCH, create(b"x", **({} if our_proxy else both)), metadata)
    for request in (
        create(b"x", range_end=b"\0", **both),
        create(b"a", **both),
        create(b"a", start_revision=99, **both),
        create(b"x", start_revision=99, **both),
    ):
        call.receive(request)
    member.call(KV + "Put", pb.PutRequest(key=b"other"), root)
    revision = member.server.store.current_rev
    call.messages.clear()
    lose(member, root)
    member.loop.advance(9 * SECOND + SECOND // 2)
    assert call.ended == our_proxy
    member.loop.advance(2 * SECOND)
    assert call.error is errors.STOPPED
    sent = [pb.WatchResponse.FromString(each) for each in call.messages]
    assert {each.watch_id: each.header.revision for each in sent if not each.canceled} == {0: revision, 1: revision}
    canceled = {each.watch_id: each.compact_revision for each in sent if each.canceled}
    assert canceled == ({} if our_proxy else {2: revision + 1, 3: 99})
    assert all(each.cancel_reason.endswith("permission denied") for each in sent if each.canceled)


def test_watch_with_only_one_of_a_proxys_options_is_not_canceled_as_compacted() -> None:
    member, root, user = member_with_auth()
    call = open_stream(member, WATCH, create(b"a", prev_kv=True), {b"token": user})
    call.receive(create(b"a", progress_notify=True))
    call.messages.clear()
    lose(member, root)
    member.loop.advance(15 * SECOND)
    assert (call.messages, call.error) == ([], errors.STOPPED)


def test_100_000_watches_are_checked_in_many_steps() -> None:
    member, _, _ = member_with_auth()
    lockout, call, loop = Lockout(member.server), Call(), member.loop
    call.user = "u"
    for number in range(100_000):
        lockout.add(call, number, b"a", b"")
    lockout.add(call, 100_000, b"x", b"")
    lockout.revoked("u", [(b"x", b"")])
    loop.advance(7 * SECOND + SECOND // 2)
    loop.run_until(loop.scheduler.busy)
    steps = 0
    while lockout.step() == MORE:
        steps += 1
    assert steps >= 99_000 // STEP_CHECKS >= 99
    assert call.error is errors.STOPPED
