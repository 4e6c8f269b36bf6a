"""`Revocations` against a model that asks the store, after every change, who may read each watched key."""

import random
from contextlib import suppress

import pytest

from quorate.auth.revocations import Revocations
from quorate.auth.store import AuthStore
from quorate.auth.tokens import Tokens
from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.interfaces import NullLog
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from tests.support.fakes.loop import WorkLoop
from tests.unit.mvcc.fakes import FakeBackend

USERS, ROLES = ["u", "v", "w"], ["r", "s"]
RANGES = [(b"a", b""), (b"a", b"b"), (b"b", b"c"), (b"a", b"c"), (b"b", b"\0")]
SAMPLES = [b"a", b"aa", b"b", b"c"]  # one key from each interval that RANGES can tell apart


def keys_in(key: bytes, end: bytes) -> list[bytes]:
    return [each for each in SAMPLES if each == key or (key < each and (each < end or end == b"\0"))]


class Stream:
    def __init__(self, user: str) -> None:
        self.user = user
        self.ranges: dict[int, tuple[bytes, bytes]] = {}


class Model:
    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        loop = WorkLoop()
        backend = FakeBackend(loop)
        self.auth, self.leader = (AuthStore(loop, NullLog(), backend, Tokens(), 4) for _ in range(2))
        self.auth.recover()
        self.auth.user_add(pb.AuthUserAddRequest(name="root"))
        self.auth.user_grant_role("root", "root")
        self.auth.enable()
        for _ in range(50):
            self.change(self.auth)
        self.now = self.ended = 0
        self.machine = Revocations(self.auth)
        self.auth.on_revoked = lambda user, grants: self.machine.revoke(self.now, user, grants)
        self.streams: list[Stream] = []
        self.last_readable: dict[tuple[str, bytes], int] = {}

    def change(self, auth: AuthStore) -> None:
        user, role, (key, end) = map(self.rng.choice, (USERS, ROLES, RANGES))
        held = "root" if self.rng.random() < 0.1 else role
        perm = Permission(permType=self.rng.randrange(3), key=key, range_end=end)
        changes = {
            lambda: auth.user_add(pb.AuthUserAddRequest(name=user)): 4,
            lambda: auth.role_add(role): 4,
            lambda: auth.user_grant_role(user, held): 10,
            lambda: auth.role_grant(pb.AuthRoleGrantPermissionRequest(name=role, perm=perm)): 10,
            lambda: auth.role_revoke(pb.AuthRoleRevokePermissionRequest(role=role, key=key, range_end=end)): 6,
            lambda: auth.user_revoke_role(user, held): 6,
            lambda: auth.user_delete(user): 1,
            lambda: auth.role_delete(role): 1,
        }
        with suppress(RpcError):
            self.rng.choices(list(changes), list(changes.values()))[0]()

    def watch(self) -> None:
        keys = self.rng.choice(RANGES)
        new = Stream(self.rng.choice(USERS))
        stream = self.rng.choice([new, *self.streams[-2:]])
        if self.auth.read_error(self.auth.info(stream.user), *keys):
            return
        if stream is new:
            self.streams.append(stream)
        range_id = self.rng.randrange(3)
        stream.ranges[range_id] = keys
        self.machine.add(stream, stream.user)

    def act(self) -> None:
        draw = self.rng.random()
        if draw < 0.45:
            self.change(self.auth)
        elif draw < 0.48:  # the change arrives in a snapshot
            self.leader.recover()
            self.change(self.leader)
            self.auth.recover()
        elif draw < 0.95:
            self.watch()
        elif self.streams:
            stream = self.rng.choice(self.streams)
            if draw < 0.975:
                stream.ranges.pop(0, None)
            else:
                self.streams.remove(stream)
                self.machine.remove(stream, stream.user)
        self.observe()

    def observe(self) -> None:
        for user in USERS:
            for key in SAMPLES:
                if not self.auth.read_error(self.auth.info(user), key, b""):
                    self.last_readable[user, key] = self.now

    def denied_ns(self, user: str, ranges) -> int:
        return max((self.now - self.last_readable[user, key] for each in ranges for key in keys_in(*each)), default=0)

    def second(self) -> None:
        self.now += SECOND
        self.observe()
        for _ in range(self.rng.choice([0, 1, 2, 8])):
            self.act()
        for found in self.machine.sweep(self.now):
            if found is not None and not all(map(found[1].covers, found[0].ranges.values())):
                stream = found[0]
                self.streams.remove(stream)
                self.machine.remove(stream, stream.user)
                self.ended += 1
                assert self.denied_ns(stream.user, stream.ranges.values()) > 5 * SECOND, "ended too early"
            if self.rng.random() < 0.2:
                self.act()
        for stream in self.streams:
            assert self.denied_ns(stream.user, stream.ranges.values()) < 10 * SECOND, "still open"


@pytest.mark.tier("ci")
@pytest.mark.parametrize("seeds", [range(10), pytest.param(range(10, 300), marks=pytest.mark.tier("release"))], ids=str)
def test_stream_ends_if_and_only_if_its_keys_stay_unreadable(seeds: range) -> None:
    ended = 0
    for seed in seeds:
        print("seed", seed)
        model = Model(seed)
        for _ in range(300):
            model.second()
        ended += model.ended
        for stream in model.streams:
            model.machine.remove(stream, stream.user)
        assert not any(model.machine.sweep(model.now + 10 * SECOND))
        assert not model.machine.is_pending()
        for user in USERS:  # users without streams are forgotten
            model.machine.revoke(model.now, user, RANGES)
        assert not model.machine.is_pending()
    assert ended > 5 * len(seeds)


def test_grant_during_a_sweep_counts() -> None:
    model = Model(0)
    model.auth.user_add(pb.AuthUserAddRequest(name="late"))
    for stream in ("first", "second"):
        model.machine.add(stream, "late")
    model.machine.revoke(0, "late", RANGES)
    swept = filter(None, model.machine.sweep(10 * SECOND))
    ended = (stream for stream, readable in swept if not readable.covers(RANGES[0]))
    assert next(ended) == "first"
    model.auth.user_grant_role("late", "root")
    assert not list(ended)


def test_password_that_changes_in_a_snapshot_is_reported() -> None:
    model, reported = Model(0), []
    model.auth.on_password = reported.append
    model.auth.on_changed = lambda: reported.append("changed")
    model.leader.recover()
    model.leader.user_change_password(pb.AuthUserChangePasswordRequest(name="root", password="new"))
    model.auth.recover()
    assert reported == ["root", "changed"]
