"""Tests that `quorate doctor` finds members whose users or roles differ, and never reports a change in progress."""

import asyncio
import json
import os
import shlex
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate import errors
from quorate.client.blocking import BlockingClient
from quorate.client.errors import EtcdError, public
from quorate.interfaces import NullLog
from quorate.ops.doctor.checks import run_checks
from quorate.ops.doctor.divergence import COMPARE, RESOLVE, divergence_check
from quorate.ops.doctor.runbooks.procedures import RESOLVE_DIVERGENCE
from quorate.ops.probe import auth
from quorate.ops.probe.cluster import _note_alarms
from quorate.ops.probe.compare import compare_users
from quorate.ops.probe.metrics import AUTH_REVISION, Metrics
from quorate.ops.probe.state import ClusterState
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission, Role, User
from quorate.runtime.disk import OsDisk
from quorate.storage.backend import Backend, BackendOptions
from quorate.storage.schema import AUTH, AUTH_ROLES, AUTH_USERS, decode_u64, encode_u64
from tests.support.cluster import cluster, metric_sum
from tests.support.doctor import HEALTHY_METRICS, doctor, healthy
from tests.support.fakes.loop import member_loop
from tests.support.oracle import QUORATE, Member, environment, upstream_binary
from tests.support.waiting import until

M1, M2, M3 = "m1", "m2", "m3"
PREFIX = "members have different users or roles: "
KEY = Permission(permType=Permission.READ, key=b"/a/")
READ = Permission(permType=Permission.READ, key=b"/a/", range_end=b"/a0")
WRITE = Permission(permType=Permission.WRITE, key=b"/a/", range_end=b"/a0")


class FakeMember:
    """A member's users and roles, with the methods of a client. `before_call` runs before each response."""

    def __init__(self, member_id: int) -> None:
        self.id, self.enabled, self.revision = member_id, True, 9
        self.accounts = {"root": ["root"], "ada": ["dev"]}
        self.grants: dict[str, list[Permission]] = {"root": [], "dev": [KEY, READ]}
        self.calls: list[str] = []
        self.before_call: Callable[[str], object] = lambda _: None

    async def _call(self, method: str) -> None:
        await asyncio.sleep(0)
        self.calls.append(method)
        self.before_call(method)

    async def auth_status(self) -> pb.AuthStatusResponse:
        await self._call("status")
        header = pb.ResponseHeader(member_id=self.id)
        return pb.AuthStatusResponse(header=header, enabled=self.enabled, authRevision=self.revision)

    async def users(self) -> list[str]:
        await self._call("list")
        return list(self.accounts)

    async def roles(self) -> list[str]:
        await self._call("list")
        return list(self.grants)

    async def user_get(self, name: str) -> list[str]:
        await self._call("get")
        if name not in self.accounts:
            raise public(errors.USER_NOT_FOUND, False)
        return list(self.accounts[name])

    async def role_get(self, name: str) -> list[Permission]:
        await self._call("get")
        if name not in self.grants:
            raise public(errors.ROLE_NOT_FOUND, False)
        return list(self.grants[name])


class FakeCluster:
    """Three healthy members with the same users and roles."""

    def __init__(self) -> None:
        self.state: ClusterState = healthy()
        self.state.auth_enabled = True
        self.members = [FakeMember(each.id) for each in self.state.members]
        for each in self.state.members:
            each.agrees = True

    def check(self, scan: bool = True) -> list[str]:
        """Compare the members, and return the texts of the findings."""
        clients = {}
        for member, fake in zip(self.state.members, self.members, strict=True):
            clients[member.endpoint] = fake
            member.metrics = member.metrics and Metrics(f"{HEALTHY_METRICS}{AUTH_REVISION} {fake.revision}\n")
        asyncio.run(compare_users(SimpleNamespace(of=clients.get), self.state, scan))  # type: ignore[arg-type]
        return [each.text.removeprefix(PREFIX) for each in run_checks(self.state) if each.check == "corrupt"]

    def calls(self) -> list[str]:
        return [call for each in self.members for call in each.calls]

    def add_user(self) -> None:
        """Apply a change on all members."""
        for each in self.members:
            each.revision += 1
            each.accounts[f"user{each.revision}"] = []


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    monkeypatch.setattr(auth, "RETRY_S", 0)
    return FakeCluster()


def test_equal_members_have_no_finding(fake: FakeCluster) -> None:
    fake.members[1].grants["root"] = [Permission(permType=Permission.READWRITE, range_end=b"\0")]  # another release
    assert (fake.check(), fake.state.unknown) == ([], [])


@pytest.mark.parametrize(
    ("field", "value", "text"),
    [
        ("enabled", False, f"authentication is enabled on {M1}, {M3}, but disabled on {M2}"),
        ("revision", 10, f"the auth revision is 9 on {M1}, {M3}, but 10 on {M2}"),
        ("accounts", {"root": ["root"]}, f'user "ada" exists only on {M1}, {M3}'),
        (
            "accounts",
            {"root": ["root"], "ada": ["a", "b", "c", "dev"]},
            f'user "ada" has role "a" and role "b" (and 1 more) on {M2}, but no such role on {M1}, {M3}',
        ),
        ("grants", {"dev": [KEY, READ]}, f'role "root" exists only on {M1}, {M3}'),
        (
            "grants",
            {"root": [], "dev": [KEY, WRITE]},
            f'role "dev" has read access to prefix "/a/" on {M1}, {M3}, but write access to prefix "/a/" on {M2}',
        ),
        (
            "grants",
            {"root": [], "dev": [KEY, READ, READ]},
            f'role "dev" has read access to prefix "/a/" on {M2}, but no such permission on {M1}, {M3}',
        ),
        (
            "grants",
            {"root": [], "dev": [READ, KEY]},
            f'role "dev" has the same permissions in different orders: {M1}, {M3} | {M2}',
        ),
    ],
)
def test_finding_names_what_differs_and_where(fake: FakeCluster, field: str, value: object, text: str) -> None:
    setattr(fake.members[1], field, value)
    assert (fake.check(), fake.state.unknown) == ([text], [])
    assert [each.advice for each in run_checks(fake.state)] == [RESOLVE]
    assert divergence_check(fake.state) == "corrupt"


def test_odd_names_and_keys_are_escaped_and_shortened(fake: FakeCluster) -> None:
    fake.members[1].accounts['"\x1b[2J\n' + "x" * 5000] = []
    fake.members[1].grants["dev"] = [KEY, READ, Permission(permType=7, key=b"\xff\n")]  # type: ignore[arg-type]
    (text,) = fake.check()
    assert text.isprintable()
    assert r'user "\"\x1b[2J\nxxx' in text
    assert r'type 7 access to "\xff\n"' in text
    assert len(text) < 400


def test_disarming_is_not_advised_while_roles_differ(fake: FakeCluster) -> None:
    fake.state.alarms = [pb.AlarmMember(memberID=2, alarm=pb.CORRUPT)]
    fake.members[1].revision += 1
    fake.check()
    assert [each.advice for each in run_checks(fake.state)] == [COMPARE, RESOLVE]


@pytest.mark.parametrize("diverged", [False, True])
@pytest.mark.parametrize("call", range(1, 13))
def test_change_between_any_two_calls_neither_causes_nor_hides_a_finding(
    fake: FakeCluster, call: int, diverged: bool
) -> None:
    def change(_: str) -> None:
        if len(fake.members[1].calls) == call:
            fake.add_user()
            for each in fake.members:
                each.grants["dev"] = [WRITE]

    fake.members[1].before_call = change
    if diverged:
        fake.members[2].accounts["eve"] = []
    assert (fake.check(), fake.state.unknown) == ([f'user "eve" exists only on {M3}'] * diverged, [])


def test_constant_changes_are_reported_as_not_checked(fake: FakeCluster) -> None:
    fake.members[1].before_call = lambda _: fake.add_user()
    assert fake.check() == []
    assert fake.state.unknown == ["users and roles: they kept changing during the comparison; run doctor again"]


@pytest.mark.parametrize("method", ["status", "list", "get"])
def test_failing_member_is_not_checked_and_the_others_are_compared(fake: FakeCluster, method: str) -> None:
    def fail(called: str) -> None:
        if called == method:
            raise EtcdError(errors.DEADLINE_EXCEEDED, "context deadline exceeded")

    fake.members[0].before_call = fail
    fake.members[1].accounts["eve"] = []
    assert fake.check() == [f'user "eve" exists only on {M2}']
    assert fake.state.unknown == [f"users and roles of {M1}: context deadline exceeded"]


def test_member_behind_a_load_balancer_is_not_compared_with_itself(fake: FakeCluster) -> None:
    fake.members[1].id = 1
    assert fake.check() == []
    assert fake.state.unknown == [f"users and roles of {M2}: a different member responds at this endpoint"]


@pytest.mark.parametrize(
    ("agreeing", "line"),
    [
        (0, "users and roles: reading them requires quorum"),
        (1, "users and roles: only one voter serves requests from here"),
        (2, f"users and roles of {M3}: it fails linearizable reads"),
    ],
)
def test_members_without_quorum_are_not_asked(fake: FakeCluster, agreeing: int, line: str) -> None:
    fake.state.has_quorum = agreeing > 0
    for each in fake.state.members[agreeing:]:
        each.agrees = False
    assert (fake.check(), fake.state.unknown, fake.members[2].calls) == ([], [line], [])


@pytest.mark.parametrize(
    ("versions", "is_safe"),
    [
        ("3.5.9 3.5.9 3.4.30", False),
        ("3.5.9 3.5.9 down", False),
        ("3.5.9 3.5.9 3.5.9", True),
        ("3.5.9 3.6.1 down", True),
    ],
)
def test_no_call_is_made_if_a_member_may_run_etcd_3_4(fake: FakeCluster, versions: str, is_safe: bool) -> None:
    for member, version in zip(fake.state.members, versions.split(), strict=True):
        member.status.version, member.error = version, "connection refused" * (version == "down")
    fake.check()
    assert bool(fake.calls()) == is_safe
    assert ["etcd 3.4" in each for each in fake.state.unknown] == [True] * (not is_safe)


@pytest.mark.parametrize("has_metrics", [True, False])
def test_no_call_is_made_if_the_metrics_show_that_no_user_was_ever_added(fake: FakeCluster, has_metrics: bool) -> None:
    fake.state.auth_enabled = False
    for each in fake.members:
        each.enabled, each.revision, each.accounts, each.grants = False, 1, {}, {}
    if not has_metrics:
        fake.state.members[0].metrics = None
    assert (fake.check(), fake.state.unknown, bool(fake.calls())) == ([], [], not has_metrics)


def test_periodic_check_makes_calls_only_to_confirm_different_auth_revisions(fake: FakeCluster) -> None:
    assert (fake.check(scan=False), fake.calls()) == ([], [])
    fake.members[1].revision += 1
    assert fake.check(scan=False) == [f"the auth revision is 9 on {M1}, {M3}, but 10 on {M2}"]
    assert fake.calls() == ["status"] * 6


@pytest.mark.parametrize(("limit", "value", "read"), [("MAX_SCANNED", 20, 20), ("MAX_SCAN_S", -1, 0)])
def test_scan_is_limited_and_says_so(
    fake: FakeCluster, limit: str, value: int, read: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(auth, limit, value)
    for _ in range(100):
        fake.add_user()
    assert fake.check() == []
    assert fake.members[0].calls.count("get") == read
    assert [f"only {read} of 104 were read" in each for each in fake.state.unknown] == [True]


def test_only_the_first_of_many_differences_are_confirmed_and_named(fake: FakeCluster) -> None:
    fake.members[1].accounts |= {f"user{number:03}": [] for number in range(1000)}
    named = [f'user "user00{number}" exists only on {M2}' for number in range(3)]
    assert fake.check() == ["; ".join([*named, "997 more may differ"])]
    assert len(fake.members[0].calls) < 40


def test_alarm_of_an_undefined_type_is_named_and_hides_no_other_alarm() -> None:
    state = healthy()
    state.members[0].status.errors.extend(["memberID:5  alarm:3 ", "alarm:-1", "memberID:7 alarm:NOSPACE"])
    state.members[2].status.errors.append("memberID:5 alarm:3")
    _note_alarms(state)
    assert [each.check for each in run_checks(state)] == ["no-space"]
    assert [each.partition(": ")[0] for each in state.unknown] == [
        f"alarm of the undefined type -1 on {M1}",
        f"alarm of the undefined type 3 on {M1}, {M3}",
    ]


def tamper(member: Member, bucket: bytes, record: Role | User) -> None:
    """In a stopped member's database, replace a role or user, as a change that the others never applied."""
    loop = member_loop()
    backend = Backend(loop, OsDisk(), f"{member.data_dir}/member/snap/db", NullLog(), BackendOptions())
    backend.put(bucket, record.name, record.SerializeToString())
    backend.put(AUTH, b"authRevision", encode_u64(decode_u64(backend.get(AUTH, b"authRevision")) + 1))
    done: list[bool] = []
    backend.commit(lambda: done.append(True))
    loop.run_until(lambda: bool(done))
    backend.close()


@pytest.mark.process
@pytest.mark.tier("release")
def test_doctor_and_its_procedure_show_a_diverged_role_in_a_mixed_cluster_with_jwt(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("s" * 32)
    flags = ["--bcrypt-cost=4", f"--auth-token=jwt,priv-key={tmp_path}/secret,sign-method=HS256"]
    with cluster(["upstream", "quorate", "upstream"], flags) as made:
        first, changed, last = made.members
        made.move_leader(first)
        with BlockingClient(first.endpoint) as client:
            client.user_add("root", "r")
            client.user_add("ada", "a")
            client.role_add("-my role")
            client.role_grant("-my role", "read", "/a/", "/a0")
        made.ctl(first, "user", "grant-role", "root", "root")
        made.ctl(first, "auth", "enable")

        def report(*args: str) -> tuple[list[str], list[str]]:
            """Return the errors, and what was not checked about users and roles."""
            found = json.loads(doctor(first, f"--endpoints={endpoints}", "-w", "json", *args).stdout)
            texts = [each["text"] for each in found["findings"] if each["severity"] == "error"]
            return texts, [each for each in found["unknown"] if each.startswith("users and roles")]

        endpoints = ",".join([each.url for each in made.members])
        assert report("--user=root:r") == ([], [])
        changed.stop()
        tamper(changed, AUTH_ROLES, Role(name=b"-my role", keyPermission=[WRITE]))
        changed.start()
        (text,), unknown = report("--user=root:r", f"--bundle={tmp_path}/bundle.tar.gz")
        assert unknown == []
        assert f" 7 on {changed.name}" in text
        assert 'role "-my role" has ' in text
        assert f'write access to prefix "/a/" on {changed.name}' in text
        with tarfile.open(tmp_path / "bundle.tar.gz") as archive:
            findings = archive.extractfile("etcd-doctor/findings.json").read().decode()  # type: ignore[union-attr]
        assert ("a role differs" in findings, "my role" in findings, "/a/" in findings) == (True, False, False)

        # The changed member considers this token too old for reads, and its user may not read roles.
        login = made.call(last, "Auth/Authenticate", pb.AuthenticateRequest(name="ada", password="a"))
        (text,), (line,) = report(f"--auth-jwt-token={login.token}")
        assert text.startswith(f"{PREFIX}the auth revision is ")
        assert line.endswith("permission denied")

        save, _, compare = RESOLVE_DIVERGENCE.steps[2:5]
        path = f"{Path(upstream_binary('etcdctl')).parent}:{os.environ['PATH']}"
        env = environment({"PATH": path, "ETCDCTL_ENDPOINTS": endpoints, "ETCDCTL_USER": "root:r"})
        quorate = f'quorate() {{ {shlex.join(QUORATE)} "$@"; }}'
        script = "\n".join([quorate, "set -e", *save.commands, "set +e", *compare.commands])
        done = subprocess.run(
            ["bash", "-c", script], cwd=tmp_path, env=env, capture_output=True, text=True, check=False
        )
        assert " KV Write:\n+\t[/a/, /a0) (prefix /a/)\n" in done.stdout, done
        assert done.stderr.count("Exported 0 keys") == 3, done
        assert (tmp_path / "member1.auth").read_text() == (tmp_path / "member3.auth").read_text()


@pytest.mark.process
@pytest.mark.tier("release")
@pytest.mark.parametrize("is_learner", [False, True], ids=["voter", "learner"])
def test_doctor_finds_another_auth_revision_on_a_member_that_it_cannot_log_in_to(is_learner: bool) -> None:
    with cluster(["quorate"] if is_learner else ["quorate", "upstream"], ["--bcrypt-cost=4"]) as made:
        first = made.members[0]
        changed = made.join("upstream", "--learner") if is_learner else made.members[1]
        made.retry(first, "user", "add", "root:r")
        made.retry(first, "user", "grant-role", "root", "root")
        made.retry(first, "auth", "enable")
        until(lambda: metric_sum(changed, AUTH_REVISION) == 3)

        def report() -> str:
            return " ".join(doctor(first, "--user=root:r").stdout.split())

        assert "corrupt" not in report()
        changed.stop()
        tamper(changed, AUTH_USERS, User(name=b"root", password=b"another hash", roles=["root"]))
        changed.start()
        until(lambda: f" 4 on {changed.name}" in report(), 60, report)
        assert "refuses the login" in report()
