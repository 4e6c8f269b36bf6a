"""Compare the fast write path with the general path.

The fast path decodes puts and Kubernetes' transactions without the protobuf library.
"""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from quorate import errors
from quorate.api.validation import Validator
from quorate.auth.store import AuthInfo
from quorate.base.protowire import message_field, varint_field
from quorate.errors import RpcError
from quorate.mvcc.watch.hub import WatchStream
from quorate.mvcc.watch.watcher import WatchSink
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission, UserAddOptions
from quorate.server.audit.origin import Origin
from quorate.server.kv.key_write import EntryScanner, KeyWrite, scan_put, scan_txn
from quorate.server.shared.alarm import CORRUPT, NOSPACE
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT, TXN, RequestIds, entry_data, parse_entry
from tests.unit.audit.harness import Audited, Call
from tests.unit.server.test_slow import Lines

KEYS = [b"a", b"b", b"readable", b"writable", b'"\xff', b"k" * 200]
LEASES = [7, (1 << 63) - 1]
TARGETS = ["version", "create_revision", "mod_revision"]

Request = pb.PutRequest | pb.TxnRequest


def guarded(key: bytes, target: int, expected: int, then: pb.RequestOp, gets: bool) -> pb.TxnRequest:
    compare = pb.Compare(key=key, target=target, **{TARGETS[target]: expected})
    failure = [pb.RequestOp(request_range=pb.RangeRequest(key=key))] if gets else []
    return pb.TxnRequest(compare=[compare], success=[then], failure=failure)


def random_request(rng: random.Random, key: bytes, numbers: tuple[int, int, int]) -> Request:
    """Return a random request that qualifies for the fast path.

    `numbers` are the key's version, create_revision and mod_revision.
    """
    value = rng.randbytes(rng.choice([0, 1, 9, 127, 128, 3000]))
    put = pb.PutRequest(key=key, value=value, lease=rng.choice([0, 0, 0, 9, *LEASES]))
    if rng.random() < 0.25:
        return put
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))
    then = delete if rng.random() < 0.25 else pb.RequestOp(request_put=put)
    target = rng.randrange(3)
    expected = numbers[target] if rng.random() < 0.6 else rng.choice([0, 1, *numbers])
    return guarded(key, target, expected, then, rng.random() < 0.7)


def kind_of(request: Request) -> int:
    return PUT if isinstance(request, pb.PutRequest) else TXN


def scan(kind: int, raw: bytes) -> KeyWrite | None:
    return (scan_put if kind == PUT else scan_txn)(raw, 0, len(raw))


def rebuilt(write: KeyWrite) -> Request:
    """Rebuild a protobuf request from the fields that the fast path decoded."""
    put = pb.PutRequest(key=write.key, value=bytes(write.value()), lease=write.lease)
    if write.kind == PUT:
        return put
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=write.key))
    then = delete if write.deletes else pb.RequestOp(request_put=put)
    return guarded(write.key, write.target, write.expected, then, write.gets)


def mutated(rng: random.Random, data: bytes) -> bytes:
    changed = bytearray(data)
    for _ in range(rng.choice([1, 1, 2, 3])):
        at = rng.randrange(len(changed) + 1)
        byte = rng.choice([0, 1, 2, 3, 0x0A, 0x10, 0x12, 0x18, 0x1A, 0x20, 0x80, 0xFF, rng.randrange(256)])
        changed[at : at + rng.choice([0, 1, 1, 1, 9999])] = bytes([byte] * rng.choice([0, 1, 1]))
    return bytes(changed)


def small_request(rng: random.Random) -> Request:
    request = random_request(rng, rng.choice(KEYS[:3]), (1, 300, 1 << 62))
    return request if request.ByteSize() < 200 else small_request(rng)


def test_fast_path_accepts_only_valid_canonically_encoded_requests() -> None:
    rng, validator, accepted = random.Random(1), Validator(ServerConfig()), 0
    for _ in range(500):
        request = small_request(rng)
        kind, raw = kind_of(request), request.SerializeToString()
        write = scan(kind, raw)
        assert write is not None
        assert rebuilt(write) == write.message() == request
        for data in (mutated(rng, raw) for _ in range(40)):
            write = scan(kind, data)
            if write is not None:
                accepted += 1
                found = rebuilt(write)
                assert found.SerializeToString() == data
                assert write.key
                assert isinstance(found, pb.PutRequest) or validator.examine_txn(found).error is None
    assert 1000 < accepted < 15_000


_PUT_A = pb.RequestOp(request_put=pb.PutRequest(key=b"a"))


@pytest.mark.parametrize(
    "addition",
    [
        pb.TxnRequest(compare=[pb.Compare(key=b"a", version=0)]),
        pb.TxnRequest(success=[_PUT_A]),
        pb.TxnRequest(failure=[_PUT_A]),
        pb.TxnRequest(failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"b"))]),
        pb.TxnRequest(failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"a", keys_only=True))]),
        pb.TxnRequest(failure=[pb.RequestOp(request_range=pb.RangeRequest(key=b"a"))] * 2),
    ],
)
def test_transactions_with_extra_operations_do_not_use_the_fast_path(addition: pb.TxnRequest) -> None:
    request = guarded(b"a", 2, 5, _PUT_A, False)
    request.MergeFrom(addition)
    assert scan(TXN, request.SerializeToString()) is None


@pytest.mark.parametrize("rest", [b"\x12\0", b"\x12\x81\0v", b"\x18\0", b"\x18\x81\0", b"\x20\1", varint_field(3, -1)])
def test_unusually_encoded_puts_do_not_use_the_fast_path(rest: bytes) -> None:
    assert scan(PUT, b"\n\1a" + rest) is None


def test_fast_path_decodes_raft_entries_like_protobuf() -> None:
    rng, scanner, accepted = random.Random(2), EntryScanner(), 0
    origin = Origin(1, "c:1", "n", False).header + message_field(100, varint_field(2002, 1 << 40))
    for _ in range(500):
        request = small_request(rng)
        header = rng.choice([b"", origin]) + rng.choice([b"", AuthInfo("zoë", 300).header])
        header += RequestIds(rng.choice([0, 1, 0xFFFF]), 10**18).next_suffix()
        valid = entry_data(kind_of(request), request.SerializeToString(), header)
        assert scanner.scan(valid) is not None
        for data in (valid, *(mutated(rng, valid) or b"\0" for _ in range(40))):
            write = scanner.scan(data)
            if write is not None:
                accepted += 1
                parsed = parse_entry(data, 1)
                assert (write.kind, rebuilt(write)) == (parsed.kind, parsed.request)
                assert (scanner.username, scanner.auth_revision) == (parsed.username, parsed.auth_revision)
                assert parsed.header is not None
                assert scanner.origin == parsed.header.quorate_origin
                assert scanner.unix_ms == parsed.header.quorate_unix_ms
    assert 2000 < accepted < 15_000


class Events(WatchSink):
    def __init__(self) -> None:
        self.seen: list[tuple[int, bytes]] = []

    def ready(self) -> bool:
        return True

    def events(self, watch_id, rev, parts) -> None:
        self.seen.append((rev, b"".join([part.data for part in parts])))


class Member(Audited):
    """A member that executes requests on the fast path if `scans` is true, and otherwise on the general path."""

    def __init__(self, path: Path, scans: bool, auth: bool) -> None:
        # The negative threshold makes the member log every applied entry as slow.
        config = ServerConfig(client_cert_auth=True, warning_apply_ns=-1)
        self.scans, self.server_log = scans, Lines()
        super().__init__(path, config=config, rules="skip method=Txn prefix=b", log=self.server_log)
        for lease in LEASES:
            self.grant(lease, 100_000)
        self.events = Events()
        WatchStream(self.server.watch_hub, self.events, "watcher").watch(b"\0", b"\0", 0, 0, [], True)
        if auth:
            self._enable_auth()

    def _enable_auth(self) -> None:
        auth = self.server.auth
        for name in ("root", "alice"):
            auth.user_add(pb.AuthUserAddRequest(name=name, options=UserAddOptions(no_password=True)))
            auth.role_add(name)
            auth.user_grant_role(name, name)
        for key, access in ((b"a", "READWRITE"), (b"readable", "READ"), (b"writable", "WRITE")):
            auth.role_grant(pb.AuthRoleGrantPermissionRequest(name="alice", perm=Permission(key=key, permType=access)))
        auth.enable()

    def own(self, request: Request, user: str) -> bytes | RpcError | None:
        kind, raw, call = kind_of(request), request.SerializeToString(), Call(cert=user)
        self.server.proposer.submit(kind, scan(kind, raw) if self.scans else request, raw, call)
        self.loop.run_until(lambda: call.answer is not None)
        return call.answer

    def remote(self, request: Request, user: str) -> None:
        header = Origin(5, "c:1", user, False).header + self.server.auth.info(user).header
        data = entry_data(kind_of(request), request.SerializeToString(), header)
        data += b"" if self.scans else b"\x08\x01"  # Adding the unused ID field forces the general path.
        assert (EntryScanner().scan(data) is not None) == self.scans
        index = self.server.applier.applied_index
        self.server.node.propose([data])
        self.server.raft.schedule()
        self.loop.run_until(lambda: self.server.applier.applied_index > index)

    def numbers(self, key: bytes) -> tuple[int, int, int]:
        index = self.server.store.index
        create, mod, version = index.head(key) if index.current(key)[0] else (0, 0, 0)
        return version, create, mod

    def state(self) -> object:
        server = self.server
        store, counts = server.store, server.store.counts
        return (
            [(store.current_record(key), server.lessor.lease_of(key)) for key in KEYS],
            (store.current_rev, counts.ranges, counts.puts, counts.deletes, counts.txns, counts.put_bytes),
            {key: sum(histogram.counts) for key, histogram in server.stats.applies.items()},
            {key: sum(histogram.counts) for key, histogram in server.stats.requests.items()},
            server.alarms.list(),
        )

    def set_condition(self, condition: str) -> None:
        server = self.server
        self.loop.advance(200_000_000)
        for alarm, member_id in server.alarms.list():
            server.alarms.deactivate(alarm, member_id)
        server.quota.limit_bytes = 1 if condition == "over quota" else -1
        if condition in ("no space", "corrupt"):
            server.alarms.activate(NOSPACE if condition == "no space" else CORRUPT, 5)


@pytest.mark.long
@pytest.mark.parametrize("auth", [False, True])
def test_fast_and_general_write_paths_have_the_same_effects(tmp_path: Path, auth: bool) -> None:
    rng = random.Random(auth)
    scanned, general = members = [Member(tmp_path / str(scans), scans, auth) for scans in (True, False)]
    outcomes = set()
    for _ in range(600):
        key, user = rng.choice(KEYS), rng.choice(["root", "alice"])
        request = random_request(rng, key, general.numbers(key))
        condition = rng.choice(["over quota", "over quota", "no space", "corrupt", *["normal"] * 12])
        execute = rng.choice([Member.own, Member.remote])
        answers = []
        for member in members:
            member.set_condition(condition)
            answers.append(execute(member, request, user))
        assert answers[0] == answers[1], request
        assert scanned.state() == general.state(), request
        if isinstance(answers[0], RpcError):
            outcomes.add(answers[0])
    denied = {errors.PERMISSION_DENIED_ERROR} if auth else set()
    assert outcomes == {errors.NO_SPACE, errors.CORRUPT, errors.LEASE_NOT_FOUND, *denied}
    assert scanned.events.seen == general.events.seen != []
    assert scanned.lines() == general.lines()
    assert scanned.server_log.lines == general.server_log.lines


def test_failed_compare_returns_the_same_large_value_on_fast_and_general_paths(tmp_path: Path) -> None:
    answers = []
    for scans in (True, False):
        member = Member(tmp_path / str(scans), scans, False)
        member.own(pb.PutRequest(key=b"a", value=bytes(1_200_000)), "")
        request = guarded(b"a", 2, 0, _PUT_A, True)
        machine, write = member.server.applier.machine, scan(TXN, request.SerializeToString())
        assert write is not None
        builder = machine.key_write(write, True) if scans else machine.txn(request, True)
        # A response this large is built in chunks, so join them for the comparison.
        answers.append(b"".join(builder.parts))
    assert answers[0] == answers[1]
