"""The audit records of a member with authentication, and which of them `quorate blame` shows to each user."""

import asyncio
import base64
import json
import re
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorate.client import aio, ops
from quorate.client.blocking import BlockingClient as Client
from quorate.client.errors import EtcdError
from quorate.ops.probe.cluster import asks_for_users
from quorate.testing import EmbeddedMember
from tests.e2e.audit.support import ROOT, audit, blame, enable_auth, lines
from tests.support.in_process import etcdctl
from tests.support.oracle import Member, quorate_command, run
from tests.support.waiting import until

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def audited() -> Iterator[Member]:
    member = audit(Member("quorate"))
    try:
        enable_auth(member.start(), "alice", "bob")
        yield member
    finally:
        member.close()


def client(member: Member, user: str) -> Client:
    return Client(member.endpoint, user=user, password=f"{user}-secret", timeout_s=25)


def recorded(member: Member, **fields: object) -> dict[str, Any]:
    return until(lambda: [line for line in lines(member) if fields.items() <= line.items()], why=fields)[-1]


def post(member: Member, path: str, token: str = "", **body: str) -> dict[str, Any]:
    headers = {"Authorization": token} if token else {}
    request = urllib.request.Request(f"{member.url}/v3/{path}", json.dumps(body).encode(), headers)
    with urllib.request.urlopen(request, timeout=25) as response:
        return dict(json.load(response))


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@pytest.mark.tier("ci")
def test_blame_shows_who_deleted_a_key_and_respects_read_permissions(audited: Member) -> None:
    with client(audited, "alice") as alice, client(audited, "bob") as bob, Client(audited.endpoint, **ROOT) as root:
        alice.txn([], [ops.put("/alice/k", "1")])
        with pytest.raises(EtcdError):
            bob.put("/alice/k", "2")
        bob.put("/bob/k", "1")
        root.delete("/", prefix=True)
        alice.put("/alice/other", "1")
        alice.delete("/alice/", prefix=True)
    shown = blame(audited, "/alice/k", user="alice").stdout
    assert re.match(r"/alice/k was deleted by root from 127\.0\.0\.1:\d+ ", shown)
    rows = [re.split(r"  +", row.strip()) for row in shown.splitlines()[3:]]
    assert [(row[2], *row[4:]) for row in rows] == [
        ("alice", "delete 1 key", "/alice/ (prefix)"),
        # Root deleted the prefix "/". Alice may not read all of it, so blame shows only the key she asked for.
        ("root", "delete", "/alice/k"),
        ("bob", "DENIED: put", "/alice/k"),
        ("alice", "put in a transaction", "/alice/k"),
    ]
    whole = json.loads(blame(audited, "/alice/", "--prefix", "--by=root", "-w", "json", user="root").stdout)
    assert [(each["key"], each["range_end"]) for each in whole["records"]] == [(b64("/"), b64("0"))]
    for args, text in ((["/alice/k"], "permission to read"), (["--all"], "root role")):
        refused = blame(audited, *args, user="bob")
        assert (refused.returncode, refused.stdout) == (1, "")
        assert text in refused.stderr


def test_gateway_lock_and_election_calls_are_recorded_with_their_caller(audited: Member) -> None:
    token = post(audited, "auth/authenticate", name="bob", password="bob-secret")["token"]
    post(audited, "kv/put", token, key=b64("/bob/json"), value=b64("value-secret"))
    lease = post(audited, "lease/grant", token, TTL="60")["ID"]
    key = post(audited, "lock/lock", token, name=b64("/bob/lock"), lease=lease)["key"]
    post(audited, "lock/unlock", token, key=key)
    leader = post(audited, "election/campaign", token, name=b64("/bob/vote"), lease=lease)["leader"]["key"]
    wanted = [(b64("/bob/json"), "put"), (key, "put"), (key, "delete"), (leader, "put")]
    for name, op in wanted:
        line = recorded(audited, key=base64.b64decode(name).decode(), op=op)
        assert (line["user"], line["client"].partition(":")[0]) == ("bob", "127.0.0.1")
    assert recorded(audited, method="Authenticate", user="bob", outcome="ok")["client"]
    text = Path(audited.owned, "audit.log").read_text()
    assert not any(secret in text for secret in ("-secret", "$2", b64("$2a")[:3], token.partition(".")[0]))


def test_asking_whether_authentication_is_enabled_is_not_recorded_as_a_login(audited: Member) -> None:
    async def ask() -> bool:
        async with aio.Client(audited.endpoint, timeout_s=25) as anonymous:
            return await asks_for_users(anonymous)

    assert asyncio.run(ask())
    assert etcdctl(audited, "--user=later:wrong", "--dial-timeout=25s", "get", "k").returncode
    recorded(audited, method="Authenticate", user="later", outcome="denied")
    assert all(line.get("user") for line in lines(audited) if line.get("method") == "Authenticate")


def test_audit_log_records_logins_denied_requests_and_admin_operations(audited: Member) -> None:
    name = 'eve\n{"v":1}\x1b[2J'
    with Client(audited.endpoint, user=name, password="guess-secret") as eve, pytest.raises(EtcdError):
        eve.put("/x", "")
    with Client(audited.endpoint, token="stolen.1") as thief, pytest.raises(EtcdError):
        thief.put("/stolen", "")
    with client(audited, "bob") as bob:
        for attempt in (lambda: bob.compact(1), lambda: bob.role_add("mine"), lambda: bob.member_remove(1)):
            with pytest.raises(EtcdError):
                attempt()
    with Client(audited.endpoint, **ROOT) as root:
        root.compact(root.put("/x", "").header.revision)
        added = root.member_add(["http://127.0.0.1:1"], learner=True).member.ID
        root.member_remove(added)
    recorded(audited, method="Authenticate", user=name, outcome="denied")
    recorded(audited, key="/stolen", outcome="denied", error="etcdserver: invalid auth token")
    for method, target in (("Compact", "revision 1"), ("RoleAdd", 'role "mine"'), ("MemberRemove", "member 1")):
        recorded(audited, method=method, target=target, user="bob", outcome="denied")
    recorded(audited, method="Compact", user="root", outcome="ok")
    recorded(audited, method="RoleGrantPermission", target='role "bob" readwrite ["/bob/", "/bob0")')
    recorded(audited, method="MemberAdd", target=f"learner {added:x} http://127.0.0.1:1")
    recorded(audited, method="MemberRemove", user="root", target=f"member {added:x}", outcome="ok")
    shown = blame(audited, "--all", user="root").stdout
    assert '"eve\\n{\\"v\\":1}\\x1b[2J"' in shown
    assert audited.metric("quorate_audit_records_total") > 10


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("flag", "text"),
    [("--audit-log-rules=skip method=Get", "invalid --audit-log-rules: rule 1"), ("--audit-log=/", "not a regular")],
)
def test_invalid_audit_setting_prevents_startup(flag: str, text: str) -> None:
    member = audit(Member("quorate"))
    urls = [f"--listen-client-urls={member.url}", f"--advertise-client-urls={member.url}"]
    urls += [f"--listen-peer-urls={member.peer_url}"]
    try:
        done = run(*quorate_command(), f"--data-dir={member.data_dir}", *urls, *member.flags, flag)
        assert done.returncode == 1
        assert text in done.stderr
        assert not Path(member.data_dir).exists()
    finally:
        member.close()


def test_embedded_member_accepts_audit_log_settings(tmp_path: Path) -> None:
    embedded = EmbeddedMember(audit_log=str(tmp_path / "log"), audit_log_rules="skip prefix=b")
    with embedded as member, Client(member.endpoint) as writer:
        writer.put("a", "")
        writer.put("b", "")
    written = [json.loads(line) for line in (tmp_path / "log").read_text().splitlines()]
    assert [line.get("key") or line.get("event") for line in written[-2:]] == ["a", "stop"]
