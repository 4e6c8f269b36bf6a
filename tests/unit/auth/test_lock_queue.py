"""A Lock or Campaign call that ends leaves the queue, even if its token is no longer valid."""

import pytest

from quorate import errors
from quorate.api.lock_queue import LockQueue
from quorate.auth.jwt import JwtTokens
from quorate.base.units import SECOND
from quorate.proto import rpc_pb2 as pb
from quorate.proto.v3election_pb2 import CampaignRequest
from quorate.proto.v3lock_pb2 import LockRequest
from tests.compat.auth.simulated import AUTH, KV, LEASE, member_with_auth

SERVICES = {"/v3lockpb.Lock/Lock": LockRequest, "/v3electionpb.Election/Campaign": CampaignRequest}
CHANGES = {
    "UserDelete": pb.AuthUserDeleteRequest(name="u"),
    "UserChangePassword": pb.AuthUserChangePasswordRequest(name="u", password="new"),
    "RoleRevokePermission": pb.AuthRoleRevokePermissionRequest(role="r", key=b"a", range_end=b"c"),
}


class Queue:
    """A member on which root holds the lock `a` with lease 1, and the user `u` waits for it with lease 2."""

    def __init__(self, path: str, jwt: bool) -> None:
        self.member = member = member_with_auth()[0]
        self.jwt = JwtTokens(member.loop, "HS256", b"secret", b"", 300 * SECOND) if jwt else None
        if self.jwt is not None:
            member.server.access.tokens = self.jwt
        for lease in (1, 2):
            self.as_root(LEASE + "LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=3600))
        self.as_root(path, SERVICES[path](name=b"a", lease=1))
        self.waiting = member.begin(path, SERVICES[path](name=b"a", lease=2), self.token("u"))
        member.loop.run_until(lambda: member.server.watch_hub.watchers() == 1)

    def token(self, user: str) -> bytes:
        if self.jwt is None:
            return self.member.log_in(user)
        return self.jwt.sign(user, self.member.server.auth.revision).encode()

    def as_root(self, path: str, request: object) -> bytes:
        return self.member.call(path, request, self.token("root"))

    def wait_until_left(self) -> None:
        server = self.member.server
        self.member.loop.run_until(lambda: not server.store.index.current(b"a/2")[0])
        assert server.lessor.exists(2)


@pytest.mark.parametrize("path", SERVICES)
@pytest.mark.parametrize("jwt", [False, True])
@pytest.mark.parametrize("canceled", [False, True])
@pytest.mark.parametrize("change", ["expiry", *CHANGES])
def test_call_with_an_invalid_token_leaves_the_queue(path: str, jwt: bool, canceled: bool, change: str) -> None:
    queue = Queue(path, jwt)
    if change == "expiry":
        queue.member.loop.advance(301 * SECOND)
    else:
        queue.as_root(AUTH + change, CHANGES[change])
    if canceled:
        queue.waiting.reset()
    else:
        queue.as_root(KV + "DeleteRange", pb.DeleteRangeRequest(key=b"a/1"))
    queue.wait_until_left()
    assert canceled or queue.waiting.error is not None


def test_deletion_is_retried_if_an_auth_change_is_applied_just_before_it(monkeypatch: pytest.MonkeyPatch) -> None:
    queue = Queue("/v3lockpb.Lock/Lock", False)
    member, outcomes = queue.member, []
    root, delete, deleted = member.log_in("root"), LockQueue._delete, LockQueue._deleted

    def delete_after_change(*args):
        if not outcomes:
            member.begin(AUTH + "RoleAdd", pb.AuthRoleAddRequest(name="new"), root)
        delete(*args)

    monkeypatch.setattr(LockQueue, "_delete", delete_after_change)
    monkeypatch.setattr(LockQueue, "_deleted", lambda *args: (outcomes.append(args[-1]), deleted(*args)))
    queue.waiting.reset()
    queue.wait_until_left()
    assert outcomes == [errors.AUTH_OLD_REVISION, None]
