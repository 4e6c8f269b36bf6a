"""A grant that lowers a permission takes effect, through etcdctl and the Python client, and doctor finds old ones."""

import asyncio
import json
import re
import subprocess
from collections.abc import Iterator
from itertools import count

import pytest

from quorate import errors
from quorate.base.permissions import Grant, conflicts
from quorate.cli.etcdctl import main
from quorate.cli.etcdctl.session import CallError, Session
from quorate.client import BlockingClient, Client, EtcdError, methods
from quorate.client.channel import Channel
from quorate.client.errors import public
from tests.compat.etcdctl.auth import member_with_auth
from tests.compat.etcdctl.comparison import Outcome, Setup
from tests.support.doctor import doctor
from tests.support.oracle import Member, environment, upstream_binary
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

READ, WRITE, READWRITE = range(3)
ROOT = "--user=root:toor"
NUMBERS = count()


@pytest.fixture(scope="module", params=["upstream", "quorate"])
def member(request: pytest.FixtureRequest) -> Iterator[Member]:
    with member_with_auth(request.param) as member:
        yield member


@pytest.fixture
def root(member: Member) -> Iterator[BlockingClient]:
    with BlockingClient(member.endpoint, user="root", password="toor", timeout_s=30) as client:
        yield client


@pytest.fixture
def role(root: BlockingClient) -> str:
    """A role that can read and write the key app/ and, through a later entry, the prefix app/."""
    name = f"role{next(NUMBERS)}"
    root.role_add(name)
    root.role_grant(name, "readwrite", "app/")
    root.role_grant(name, "readwrite", "app/", prefix=True)
    return name


def entries(root: BlockingClient, role: str) -> list[tuple[int, bytes]]:
    return [(each.permType, each.range_end) for each in root.role_get(role)]


def grant(member: Member, *words: str) -> Outcome:
    return Setup("quorate", member).run([ROOT, "role", "grant-permission", *words])


@pytest.mark.parametrize("tool", ["etcdctl", "python"])
def test_permission_is_revoked_first_only_if_the_old_access_would_stay(
    member: Member, root: BlockingClient, role: str, tool: str
) -> None:
    for kind, prefix, changes, expected in [
        ("read", True, 2, [(READWRITE, b""), (READ, b"app0")]),
        ("read", False, 1, [(READ, b""), (READ, b"app0")]),
        ("write", True, 2, [(READ, b""), (WRITE, b"app0")]),
        ("readwrite", True, 1, [(READ, b""), (WRITE, b"app0"), (READWRITE, b"app0")]),
        ("read", True, 2, [(READ, b""), (READ, b"app0")]),
    ]:
        before = root.auth_status().authRevision
        if tool == "python":
            root.role_grant(role, kind, "app/", prefix=prefix)
        else:
            done = grant(member, role, kind, "app/", f"--prefix={prefix}")
            assert (done.code, done.stdout) == (0, f"Role {role} updated\n")
        assert (root.auth_status().authRevision - before, entries(root, role)) == (changes, expected)


def test_etcdctl_warns_of_access_that_another_range_keeps(member: Member, root: BlockingClient, role: str) -> None:
    root.role_grant(role, "write", "app0", prefix=True)
    root.role_grant(role, "write", "a", prefix=True)
    warnings = grant(member, role, "read", "app/", "--prefix").stderr.splitlines()[1:]
    assert warnings == [
        f'Warning: role "{role}" keeps write access to prefix "a" through another permission',
        f'Warning: role "{role}" keeps readwrite access to "app/" through another permission',
    ]
    assert grant(member, role, "read", "app/new").stderr == ""


def test_client_logs_access_that_another_range_keeps(
    root: BlockingClient, role: str, caplog: pytest.LogCaptureFixture
) -> None:
    root.role_grant(role, "read", "app/new")
    root.role_grant(role, "read", "app/")
    assert caplog.messages == [f"role '{role}' keeps readwrite access to prefix \"app/\" through another permission"]


def test_etcdctl_reports_a_failure_after_the_revoke(
    member: Member, role: str, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    call = Session.call

    def failing(session, method, *args, **options):
        if method is methods.ROLE_GRANT_PERMISSION:
            raise CallError(errors.TIMEOUT)
        return call(session, method, *args, **options)

    monkeypatch.setattr(Session, "call", failing)
    words = [f"--endpoints={member.endpoint}", ROOT, "role", "grant-permission", role, "read", "app/", "--prefix"]
    assert main.run(words) == 1
    assert f'role "{role}" may now have no permission on prefix "app/"' in capfd.readouterr().err


def test_client_reports_a_failure_after_the_revoke(
    root: BlockingClient, role: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    unary = Channel.unary

    async def failing(channel, method, *args, **options):
        if method is methods.ROLE_GRANT_PERMISSION:
            raise public(errors.NO_LEADER, False)
        return await unary(channel, method, *args, **options)

    with monkeypatch.context() as patched:
        patched.setattr(Channel, "unary", failing)
        with pytest.raises(EtcdError, match=r'no leader; .* may now have no permission on prefix "app/"') as raised:
            root.role_grant(role, "read", "app/", prefix=True)
    assert raised.value.maybe_applied
    root.role_grant(role, "read", "app/", prefix=True)
    assert entries(root, role) == [(READWRITE, b""), (READ, b"app0")]


def test_canceled_client_call_still_grants_after_the_revoke(
    member: Member, root: BlockingClient, role: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def cancel_halfway() -> None:
        async with Client(member.endpoint, user="root", password="toor", timeout_s=30) as client:
            revoke = client.role_revoke

            async def revoke_then_cancel(*args, **options):
                await revoke(*args, **options)
                granting.cancel()

            monkeypatch.setattr(client, "role_revoke", revoke_then_cancel)
            granting = asyncio.create_task(client.role_grant(role, "read", "app/", prefix=True))
            with pytest.raises(asyncio.CancelledError, match="may now have no permission"):
                await granting
            await asyncio.to_thread(until, lambda: entries(root, role) == [(READWRITE, b""), (READ, b"app0")])

    asyncio.run(cancel_halfway())


def test_raised_permission_is_a_conflict_only_if_the_order_proves_nothing(root: BlockingClient, role: str) -> None:
    def has_conflict() -> bool:
        return bool(conflicts([Grant(each.permType, each.key, each.range_end) for each in root.role_get(role)]))

    root.role_grant(role, "read", "app/", prefix=True)
    root.role_grant(role, "readwrite", "app/", prefix=True)
    assert not has_conflict()
    others = [f"other{number}" for number in range(10)]
    for key in others:
        root.role_grant(role, "read", key)
    assert has_conflict()
    for key in [*others, "app/"]:
        root.role_revoke(role, key)
    assert has_conflict()  # another client's grant of read would now leave the entries as they are
    root.role_delete(role)


@pytest.mark.parametrize(("choice", "access"), [(0, READWRITE), (1, READ)])
def test_doctor_gives_the_commands_that_resolve_conflicts(
    member: Member, root: BlockingClient, choice: int, access: int
) -> None:
    def advice() -> list[str]:
        findings = json.loads(doctor(member, ROOT, "-w", "json").stdout)["findings"]
        return [each["advice"] for each in findings if each["check"] == "role-conflicts"]

    role, key = f"-it's{choice}", "a `b`\x1b"
    root.role_add(role)
    root.role_grant(role, "read", key)
    for flag in ("--prefix", "--from-key"):
        for kind in ("readwrite", "read"):
            member.etcdctl(ROOT, "role", "grant-permission", flag, "--", role, kind, key)
    found = advice()
    assert len(found) == 2
    script = [f'etcdctl() {{ {upstream_binary("etcdctl")} --endpoints={member.endpoint} {ROOT} "$@"; }}']
    script += [re.findall(r"run `(.*?)`\. ", each)[choice] for each in found]
    subprocess.run(["bash", "-ec", "\n".join(script)], env=environment(), check=True, capture_output=True)
    assert [kind for kind, _ in entries(root, role)] == [READ, access, access]
    assert advice() == []
