"""Logins that repeat a wrong password are all counted, in a bounded number of records."""

from pathlib import Path

import pytest

from quorate import errors
from quorate.interfaces import NullLog
from quorate.proto import rpc_pb2 as pb
from quorate.runtime.audit.search import _record_of
from quorate.server.audit.failed_logins import PERIOD_NS, USERS_MAX
from quorate.server.shared import entry as kinds
from quorate.server.shared.config import ServerConfig
from tests.unit.audit.harness import Audited, Call


class LoginLog(NullLog):
    """Collects the user and the count of each failed login in the server log."""

    def __init__(self) -> None:
        self.failed: list[tuple[object, object]] = []

    def warn(self, caller: str, message: str, /, **fields: object) -> None:
        if message == "invalid authentication was requested":
            self.failed.append((fields["user"], fields.get("count")))


@pytest.fixture
def log() -> LoginLog:
    return LoginLog()


@pytest.fixture
def node(tmp_path: Path, log: LoginLog) -> Audited:
    node = Audited(tmp_path / "audit.log", config=ServerConfig(bcrypt_cost=4), log=log)
    node.server.auth.user_add(pb.AuthUserAddRequest(name="root", options={"no_password": True}))
    node.ask(kinds.AUTH_USER_GRANT_ROLE, pb.AuthUserGrantRoleRequest(user="root", role="root"))
    node.ask(kinds.AUTH_ENABLE, pb.AuthEnableRequest())
    return node


def guess(node: Audited, name: str, times: int) -> None:
    for number in range(times):
        call = Call(f"192.0.2.7:{number}", "cn")
        request = pb.AuthenticateRequest(name=name, password="wrong").SerializeToString()
        node.router.methods[b"/etcdserverpb.Auth/Authenticate"].unary(call, request)
        node.loop.run_until(lambda call=call: call.answer)
        assert call.answer is errors.AUTH_FAILED


def logins(node: Audited) -> list[tuple[object, object]]:
    return [(line.get("user", ""), line.get("count")) for line in node.lines() if line.get("method") == "Authenticate"]


def test_repeats_are_reported_once_per_period_with_their_count(node: Audited, log: LoginLog) -> None:
    guess(node, "old", 100)
    assert logins(node) == [("old", None)]
    node.loop.advance(PERIOD_NS)
    guess(node, "old", 5)
    node.loop.advance(3 * PERIOD_NS)
    assert logins(node) == log.failed == [("old", None), ("old", 99), ("old", 5)]
    record = _record_of(node.lines()[-1])
    assert (record.count, record.client, record.cert, record.outcome) == (5, "192.0.2.7:4", "cn", "denied")


def test_repeats_of_many_users_share_a_record(node: Audited) -> None:
    names = [f"user{number}" for number in range(USERS_MAX + 5)]
    for name in names:
        guess(node, name, 3)
    node.loop.advance(PERIOD_NS)
    assert logins(node)[len(names) :] == [*[(name, 2) for name in names[:USERS_MAX]], ("", 10)]


def test_repeats_are_reported_when_the_member_stops(node: Audited) -> None:
    guess(node, "old", 3)
    node.stop()
    assert logins(node) == [("old", None), ("old", 2)]
