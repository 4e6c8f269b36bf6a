"""A simulated member holds and then ends the Watch and Observe streams that have lost access, and no others."""

import random

import pytest

from quorate import errors
from quorate.api.lockout import STEP_CHECKS, Lockout
from quorate.api.permit import Permit
from quorate.base.protowire import FieldScanner
from quorate.base.units import SECOND
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from quorate.proto.v3election_pb2 import LeaderRequest, LeaderResponse
from quorate.sched.scheduler import MORE
from quorate.server.shared.config import ServerConfig
from quorate.wire.rpc import LOGIN_ID_FIELD, SHARED_WATCH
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


def regain(member: SimulatedMember, root: bytes) -> None:
    member.call(AUTH + "UserGrantRole", pb.AuthUserGrantRoleRequest(user="u", role="r"), root)


def change_password(member: SimulatedMember, root: bytes) -> None:
    member.call(AUTH + "UserChangePassword", pb.AuthUserChangePasswordRequest(name="u", password="pw"), root)


def write(member: SimulatedMember, root: bytes, value: bytes = b"secret", key: bytes = b"a/leader") -> int:
    member.call(KV + "Put", pb.PutRequest(key=key, value=value), root)
    member.loop.settle()
    return member.server.store.current_rev


def leaked(calls: list[Call]) -> list[bool]:
    return [b"secret" in b"".join(call.messages) for call in calls]


def responses(call: Call) -> list[pb.WatchResponse]:
    return [pb.WatchResponse.FromString(each) for each in call.messages]


def progress(call: Call) -> list[tuple[int, int]]:
    """Return the watch ID and revision of each progress notification."""
    plain = [each for each in responses(call) if not (each.created or each.canceled or each.events)]
    return [(each.watch_id, each.header.revision) for each in plain]


@pytest.mark.parametrize("method", LOSSES)
@pytest.mark.parametrize("new_leader", [False, True])
def test_no_value_is_sent_after_the_loss(method: str, new_leader: bool) -> None:
    member, root, user = member_with_auth(ServerConfig(client_cert_auth=True))
    calls = [*streams(member, root, user), *streams(member, root, name="u"), *streams(member, root, root)]
    if new_leader:
        member.call(KV + "DeleteRange", pb.DeleteRangeRequest(key=b"a/leader"), root)
    lose(member, root, method)
    write(member, root)
    member.loop.advance(15 * SECOND)
    assert leaked(calls) == [False] * 4 + [True] * 2
    assert [call.error for call in calls] == [errors.STOPPED] * 4 + [None] * 2
    assert len(member.server.store.pins) == 0


@pytest.mark.parametrize("returns", [False, True])
def test_observer_that_is_about_to_read_the_leader_waits_for_its_permission(returns: bool) -> None:
    member, root, user = member_with_auth()
    call = streams(member, root, user)[1]
    member.begin(KV + "DeleteRange", pb.DeleteRangeRequest(key=b"a/leader"), root)
    member.loop.run_until(lambda: member.server.watch_hub.events > 0)
    member.server.auth.user_revoke_role("u", "r")
    write(member, root)
    member.loop.advance(SECOND)
    assert leaked([call]) == [False]
    if returns:
        regain(member, root)
    member.loop.advance(15 * SECOND)
    assert (leaked([call]), call.ended) == ([returns], not returns)


def test_watch_that_is_catching_up_gets_no_more_history() -> None:
    member, root, user = member_with_auth()
    first = write(member, root)
    call = open_stream(member, WATCH, create(b"b"), {b"token": user})
    call.receive(create(b"a/leader", start_revision=first))
    member.server.auth.user_revoke_role("u", "r")
    member.loop.advance(SECOND)
    assert leaked([call]) == [False]


def test_held_watch_reports_no_progress_and_delays_no_other_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quorate.member.host.DEFAULT_PROGRESS_NS", SECOND)
    member, root, user = member_with_auth()
    grant_separately(member, root, "x")
    call = open_stream(member, WATCH, create(b"a/leader", progress_notify=True), {b"token": user})
    call.receive(create(b"x"))
    lose(member, root)
    held = write(member, root)
    write(member, root, b"permitted", b"x")
    call.receive(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
    member.loop.advance(4 * SECOND)
    assert [event.kv.value for each in responses(call) for event in each.events] == [b"permitted"]
    assert all(revision < held for _, revision in progress(call))
    assert member.loop.scheduler.waiting() == 0
    regain(member, root)
    member.loop.advance(3 * SECOND)
    assert (leaked([call]), progress(call)[-1]) == ([True], (0, held + 1))


@pytest.mark.parametrize("physical", [False, True])
def test_compaction_waits_for_a_held_watch(physical: bool) -> None:
    member, root, user = member_with_auth()
    call = streams(member, root, user)[0]
    lose(member, root)
    revisions = [write(member, root) for _ in range(3)]
    compaction = member.begin(KV + "Compact", pb.CompactionRequest(revision=revisions[-1], physical=physical), root)
    member.loop.advance(5 * SECOND)
    regain(member, root)
    member.finish(compaction)
    member.loop.advance(SECOND)
    assert [event.kv.mod_revision for each in responses(call) for event in each.events] == revisions


@pytest.mark.parametrize("seed", range(3))
def test_short_revocations_delay_events_and_lose_none(seed: int) -> None:
    rng = random.Random(seed)
    member, root, user = member_with_auth()
    calls, written = streams(member, root, user), []
    for _ in range(8):
        for change in (lose, regain):
            change(member, root)
            member.loop.settle()
            before = [len(call.messages) for call in calls]
            for _ in range(rng.randrange(3)):
                written.append(b"<%d>" % len(written))
                write(member, root, written[-1])
            member.loop.advance(rng.choice([0, 1, 5]) * SECOND)
            assert change is regain or [len(call.messages) for call in calls] == before
    member.loop.advance(SECOND)
    assert [event.kv.value for each in responses(calls[0]) for event in each.events] == written
    assert [LeaderResponse.FromString(each).kv.value for each in calls[1].messages] == [b"", *written]
    assert served_later(member, calls) == [True, True]


def test_expired_token_ends_nothing() -> None:
    member, root, user = member_with_auth()
    calls = streams(member, root, user)
    member.server.access.tokens.drop_user("u")
    grant_separately(member, root, "x")
    assert served_later(member, calls) == [True, True]


def test_new_password_ends_the_streams_with_a_token_and_tells_where_to_resume() -> None:
    member, root, user = member_with_auth(ServerConfig(client_cert_auth=True))
    calls = [*streams(member, root, user), *streams(member, root, name="u")]
    before = write(member, root, key=b"other")
    change_password(member, root)
    write(member, root)
    calls += streams(member, root, member.log_in("u"))
    member.loop.advance(2 * SECOND)
    assert leaked(calls[:4]) == [False, False, True, True]
    assert [call.error for call in calls] == [errors.STOPPED] * 2 + [None] * 4
    assert progress(calls[0]) == [(0, before)]


def test_new_password_ends_a_stream_only_after_a_short_revocation() -> None:
    member, root, user = member_with_auth()
    calls = streams(member, root, user)
    change_password(member, root)
    lose(member, root)
    member.loop.advance(5 * SECOND)
    assert not any(call.ended for call in calls)
    regain(member, root)
    assert served_later(member, calls) == [False, False]
    assert all(call.ended for call in calls)


def test_new_user_with_the_same_name_does_not_revive_a_stream() -> None:
    member, root, user = member_with_auth()
    calls = streams(member, root, user)
    lose(member, root, "UserDelete")
    member.add_user("u", "r", token=root)
    write(member, root)
    member.loop.advance(15 * SECOND)
    assert (leaked(calls), [call.error for call in calls]) == ([False] * 2, [errors.STOPPED] * 2)


@pytest.mark.parametrize(
    ("metadata", "canceled"), [({}, [0]), ({b"hasleader": b"true"}, []), ({SHARED_WATCH: b"1"}, [])]
)
def test_new_password_cancels_only_the_watches_of_etcds_proxy(metadata: dict, canceled: list[int]) -> None:
    member, root, user = member_with_auth()
    call = open_stream(member, WATCH, create(b"a", prev_kv=True, progress_notify=True), {b"token": user, **metadata})
    change_password(member, root)
    member.loop.advance(5 * SECOND)
    assert (denied(call), call.error) == (canceled, errors.STOPPED)


def test_auth_enable_stops_open_streams_unless_their_certificate_is_permitted() -> None:
    member, root, _ = member_with_auth(ServerConfig(client_cert_auth=True))
    member.call(AUTH + "AuthDisable", pb.AuthDisableRequest(), root)
    calls = [*streams(member, b""), *streams(member, b"", name="unknown"), *streams(member, b"", name="u")]
    before = member.server.store.current_rev
    member.enable()
    root = member.log_in("root")
    write(member, root)
    assert leaked(calls) == [False] * 4 + [True] * 2
    assert served_later(member, calls[4:]) == [True, True]
    assert (leaked(calls[:4]), progress(calls[0])) == ([False] * 4, [(0, before)])
    assert [call.error for call in calls] == [errors.STOPPED] * 4 + [None] * 2
    lose(member, root)
    assert served_later(member, calls[4:]) == [False, False]


def test_watch_that_was_added_while_authentication_was_disabled_is_checked() -> None:
    member, root, user = member_with_auth()
    call = streams(member, root, user)[0]
    member.call(AUTH + "AuthDisable", pb.AuthDisableRequest(), root)
    call.receive(create(b"x"))
    member.enable()
    write(member, member.log_in("root"), key=b"x")
    member.loop.advance(15 * SECOND)
    assert (leaked([call]), denied(call), call.ended) == ([False], [1], False)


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


def test_proxy_gets_one_login_id_for_each_user_and_password() -> None:
    member, root, user = member_with_auth()

    def login_id(token: bytes, shared: bool = True) -> bytes:
        call = open_stream(member, WATCH, create(b"a"), {b"token": token} | ({SHARED_WATCH: b"1"} if shared else {}))
        fields, found = FieldScanner(call.messages[0]), b""
        while fields.next():
            found = fields.content() if fields.number == LOGIN_ID_FIELD else found
        return found

    first = login_id(user)
    assert first == login_id(member.log_in("u")) != login_id(root)
    assert login_id(user, shared=False) == b""
    change_password(member, root)
    assert login_id(member.log_in("u")) not in (first, b"")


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
    ranges = [(b"a", b"")] * 100_000 + [(b"x", b"")]
    Permit(member.server, lockout.revocations, call, lambda: ranges).accept()
    lockout.revoked("u", [(b"x", b"")])
    loop.advance(7 * SECOND + SECOND // 2)
    loop.run_until(loop.scheduler.busy)
    steps = 0
    while lockout.step() == MORE:
        steps += 1
    assert steps >= 99_000 // STEP_CHECKS >= 99
    assert call.error is errors.STOPPED
