"""Random requests on single keys, and a member that applies them."""

import random
from pathlib import Path

from quorate.errors import RpcError
from quorate.mvcc.watch.watcher import WatchSink
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission, UserAddOptions
from quorate.server.audit.origin import Origin
from quorate.server.kv.key_write import EntryScanner, KeyWrite, scan_put, scan_txn
from quorate.server.shared.alarm import CORRUPT, NOSPACE
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import PUT, TXN, entry_data
from tests.unit.audit.harness import Audited, Call
from tests.unit.server.log_lines import Lines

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


def mutated(rng: random.Random, data: bytes) -> bytes:
    changed = bytearray(data)
    for _ in range(rng.choice([1, 1, 2, 3])):
        at = rng.randrange(len(changed) + 1)
        byte = rng.choice([0, 1, 2, 3, 0x0A, 0x10, 0x12, 0x18, 0x1A, 0x20, 0x80, 0xFF, rng.randrange(256)])
        changed[at : at + rng.choice([0, 1, 1, 1, 9999])] = bytes([byte] * rng.choice([0, 1, 1]))
    return bytes(changed)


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
        self.server.watch_hub.open_stream(self.events, "watcher").watch(b"\0", b"\0", 0, 0, [], True)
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
