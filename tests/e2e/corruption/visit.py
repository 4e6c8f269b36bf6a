"""Fills a member with every kind of data, and records what clients get from it. It works with any etcd."""

import random
from collections.abc import Callable
from functools import partial
from typing import Any

import grpc

from quorate.proto import auth_pb2
from quorate.proto import rpc_pb2 as pb
from tests.support import rpc

Answers = dict[str, bytes | str]
"""By request: the response, or the text of an error that makes a statement, such as "permission denied"."""

USERS = ("root", "alice", "bob")
LEASES = (0x1111, 0x2222, 0x3333)
COMPACTED = 60
REVISION = 151  # after `fill`
_KEYS = [b"/%s/key%02d" % (user.encode(), number) for user in USERS for number in range(20)]
_ALL = {"key": b"\0", "range_end": b"\0"}
_STATEMENTS = (
    grpc.StatusCode.FAILED_PRECONDITION,
    grpc.StatusCode.INVALID_ARGUMENT,
    grpc.StatusCode.NOT_FOUND,
    grpc.StatusCode.OUT_OF_RANGE,
    grpc.StatusCode.PERMISSION_DENIED,
)


class NoAnswerError(Exception):
    """The member has closed the connection, has failed a request, or has not answered in time."""

    def __init__(self, request: str, error: Any) -> None:
        super().__init__(f"{request}: {error.details()}")
        self.timed_out = error.code() == grpc.StatusCode.DEADLINE_EXCEEDED


class Visitor(rpc.Client):
    """One connection. Its methods add to `answers`, and raise NoAnswerError."""

    def __init__(self, endpoint: str, timeout_s: float, answers: Answers) -> None:
        # With the global pool, a new channel would inherit the backoff of the previous process's connection.
        super().__init__(endpoint, [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)])
        self._timeout_s = timeout_s
        self._answers = answers
        self._tokens: dict[str, list[tuple[str, str]]] = {}

    def fill(self) -> None:
        """Write the same data each time. The defragmentation gives it the same place in the file too."""
        rng = random.Random(0)
        for lease in LEASES:
            self.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=100_000 + lease))
        revision = 1
        while revision < REVISION:
            key, size = rng.choice(_KEYS), rng.choice([3, 40, 40, 300, 300, 900]) if revision % 50 else 9_000
            if rng.randrange(6):
                put = pb.PutRequest(key=key, value=rng.randbytes(size), lease=rng.choice([0, 0, *LEASES]))
                revision = self.call("KV/Put", put).header.revision
            else:
                revision = self.call("KV/DeleteRange", pb.DeleteRangeRequest(key=key)).header.revision
        self.call("KV/Compact", pb.CompactionRequest(revision=COMPACTED, physical=True))
        for user in USERS:
            prefix = b"/%s/" % user.encode()
            permission = auth_pb2.Permission(permType="READWRITE", key=prefix, range_end=prefix[:-1] + b"0")
            self.call("Auth/UserAdd", pb.AuthUserAddRequest(name=user, password=user))
            self.call("Auth/RoleAdd", pb.AuthRoleAddRequest(name=user))
            self.call("Auth/RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=user, perm=permission))
            self.call("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=user))
        self.call("Auth/AuthEnable", pb.AuthEnableRequest())
        self.log_in("fill", "root")
        self._ask("fill", "Maintenance/Defragment", pb.DefragmentRequest())

    def log_in(self, stage: str, user: str) -> None:
        self._ask(
            f"{stage}: login of {user}", "Auth/Authenticate", pb.AuthenticateRequest(name=user, password=user), user
        )

    def commit(self) -> None:
        """Make the member write its pending changes to the database file."""
        self._record("commit", partial(self._call, "Maintenance/Hash", pb.HashRequest(), "root"), keeps=False)

    def read(self, stage: str) -> None:
        """Read all keys, their history, the leases, users, roles and members, and try what is forbidden."""

        def ask(what: str, method: str, request: Any, user: str = "root") -> None:
            self._ask(f"{stage}: {what}", method, request, user)

        for user in USERS:
            self.log_in(stage, user)
        for user in (*USERS[1:], "nobody"):
            for key in (_KEYS[20], _KEYS[40]):
                ask(f"{key.decode()} as {user}", "KV/Range", pb.RangeRequest(key=key), user)
        ask("count", "KV/Range", pb.RangeRequest(**_ALL, count_only=True))
        for lease in LEASES:
            ask(f"lease {lease:x}", "Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease, keys=True))
        ask("leases", "Lease/LeaseLeases", pb.LeaseLeasesRequest())
        ask("users", "Auth/UserList", pb.AuthUserListRequest())
        ask("roles", "Auth/RoleList", pb.AuthRoleListRequest())
        for name in USERS[1:]:
            ask(f"user {name}", "Auth/UserGet", pb.AuthUserGetRequest(name=name))
            ask(f"role {name}", "Auth/RoleGet", pb.AuthRoleGetRequest(role=name))
        ask("auth status", "Auth/AuthStatus", pb.AuthStatusRequest())
        ask("members", "Cluster/MemberList", pb.MemberListRequest())
        for revision in (0, COMPACTED - 1, COMPACTED):
            ask(f"keys at revision {revision}", "KV/Range", pb.RangeRequest(**_ALL, revision=revision))
        self._record(f"{stage}: watch", self._watch)

    def rewrite(self) -> None:
        """Make the member copy old bytes into new pages: change keys, a lease and a user, and defragment."""
        self._ask("put", "KV/Put", pb.PutRequest(key=_KEYS[1], value=b"new", prev_kv=True))
        self._ask("revoke", "Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=LEASES[0]))
        self._ask("grant", "Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="bob", role="alice"))
        self._ask("defragment", "Maintenance/Defragment", pb.DefragmentRequest())

    def _ask(self, name: str, method: str, request: Any, user: str = "root") -> None:
        self._record(name, partial(self._call, method, request, user))

    def _record(self, name: str, call: Callable[[], bytes], keeps: bool = True) -> None:
        try:
            answer: bytes | str = call()
        except grpc.RpcError as error:
            if error.code() not in _STATEMENTS:
                raise NoAnswerError(name, error) from None
            answer = error.details()
        if keeps:
            self._answers[name] = answer

    def _call(self, method: str, request: Any, user: str) -> bytes:
        """Return a response without the parts that differ between correct runs."""
        response = self.call(method, request, self._timeout_s, metadata=self._tokens.get(user))
        response.header.raft_term = 0
        match response:
            case pb.AuthenticateResponse():
                self._tokens[user], response.token = [("token", response.token)], ""
            case pb.LeaseTimeToLiveResponse():
                response.TTL = min(response.TTL, 1)
                response.keys.sort()
            case pb.LeaseLeasesResponse():
                response.leases.sort(key=lambda lease: lease.ID)
        return bytes(response.SerializeToString())

    def _watch(self) -> bytes:
        """Return the events since the compaction, with their previous values."""
        create = pb.WatchCreateRequest(**_ALL, start_revision=COMPACTED + 1, prev_kv=True)
        stream = self.channel.stream_stream(*rpc.parts("Watch/Watch"))
        requests = iter([pb.WatchRequest(create_request=create)])
        call = stream(requests, timeout=self._timeout_s, metadata=self._tokens.get("root"))
        found = pb.WatchResponse()
        for response in call:
            found.canceled = response.canceled
            found.events.extend(response.events)
            if response.canceled or any(event.kv.mod_revision >= REVISION for event in response.events):
                break
        call.cancel()
        del found.events[REVISION - COMPACTED :]  # one for each revision of `fill`
        return bytes(found.SerializeToString())
