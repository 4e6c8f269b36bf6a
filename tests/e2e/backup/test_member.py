"""Tests of the backup agent that a member runs when it is started with --backup-url.

They cover the --backup-* settings, restarts of the agent, backup failover between members, and
--backup-restore-if-empty. `tests.sim.test_backup_agent` tests the timing of takeovers.
"""

import json
import os
import re
import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from unittest.mock import Mock

import pyrage
import pytest

from quorate.cli.etcd.configfile import read_config_file
from quorate.cli.etcd.flags import FLAGS, definitions
from quorate.cli.etcd.settings import resolve
from quorate.cli.etcd.values import SettingError, Values, effective_gates
from quorate.cli.framework.flags import GoFlagSet, take_environment
from quorate.client import BlockingClient, TlsOptions
from quorate.client.errors import EtcdError
from quorate.interfaces import NullLog
from quorate.ops.backup.catalog import history_names, read_tip
from quorate.ops.backup.policy import DEFAULT_POLICY
from quorate.ops.backup.records import Head
from quorate.ops.backup.store import open_store
from quorate.runtime.child import Child
from quorate.runtime.settings import MemberSettings
from quorate.server.boot.dirs import STAGING
from quorate.testing import EmbeddedMember
from tests.e2e.backup.harness import DEFAULT_TICK, files_in, short_intervals
from tests.e2e.backup.members import RESTORE, has_archived, histories, put, refusal, wait_archived
from tests.e2e.deploy.files import certs
from tests.support.cluster import Cluster
from tests.support.fakes.loop import FakeLoop
from tests.support.oracle import Member, quorate_path, run
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.process

SECRET = pyrage.x25519.Identity.generate()
KEYS = sorted(str(each.to_public()) for each in (SECRET, pyrage.x25519.Identity.generate()))
URL = "--backup-url=/nonexistent/archive"
FAST_ELECTIONS = ["--heartbeat-interval=50", "--election-timeout=500"]


def quorate(*words: object) -> str:
    done = run(sys.executable, "-m", "quorate", *map(str, words))
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def agent_of(member: Member) -> int:
    return int(until(lambda: re.findall(r'started the backup agent","pid":(\d+)', member.log()))[-1])


def heads(archive: Path) -> list[Head]:
    store = open_store(str(archive))
    return [read_tip(store, name) for name in history_names(store)]


def is_running(pid: int) -> bool:
    return run("ps", "-o", "stat=", "-p", str(pid)).stdout.strip()[:1] not in ("", "Z")


def content(member: Member) -> tuple[list, dict[int, int]]:
    with BlockingClient(member.endpoint, timeout_s=20) as client:
        leases = {lease: client.lease_time_to_live(lease).grantedTTL for lease in client.leases()}
        return list(client.range(b"", prefix=True).kvs), leases


def wait_only_leader_uploads(cluster: Cluster) -> Member:
    """Wait until the leader's agent alone is active and has archived a new write. Return that leader.

    On a busy machine, the leader can change during the wait.
    """
    revision = put(cluster.leader(), f"uploader/{free_port()}", 600)

    def only_uploader() -> Member | None:
        leader = cluster.leader()
        others = (each.metric("quorate_backup_active") for each in cluster.running() if each is not leader)
        return leader if has_archived(leader, revision) and not any(others) else None

    return until(only_uploader, 90, lambda: cluster.leader().log_tail())


@pytest.fixture
def member() -> Iterator[Member]:
    with closing(Member("quorate")) as made:
        made.env = short_intervals(quorate_path())
        yield made


# Parsing and validation of the --backup-* settings


def settings_of(*words: str) -> MemberSettings:
    flags = GoFlagSet(definitions())
    flags.parse(words)
    list(take_environment(flags, [name for name in FLAGS if name.startswith("backup-")], "ETCD_"))
    return resolved(Values(flags.values, set(flags.values), from_file=False))


def resolved(values: Values) -> MemberSettings:
    return resolve(values, effective_gates(values), NullLog())


def test_multiple_backup_recipients_are_read_from_flags_config_file_and_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert settings_of(URL, *[f"--backup-recipient={key}" for key in KEYS]).backup_recipients == KEYS
    for value in (",".join(KEYS), json.dumps(KEYS)):
        (tmp_path / "etcd.yaml").write_text(f"backup-url: /archive\nbackup-recipient: {value}\n")
        assert resolved(Values(*read_config_file(f"{tmp_path}/etcd.yaml"), from_file=True)).backup_recipients == KEYS
    monkeypatch.setenv("ETCD_BACKUP_RECIPIENT", ", ".join(KEYS))
    assert settings_of(URL).backup_recipients == KEYS


@pytest.mark.parametrize(
    ("text", "plaintext"), [(None, None), ("none", True), ("", False), (" ", False), ("''", False), ("[]", False)]
)
def test_empty_recipient_differs_from_a_missing_one_in_every_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str | None, plaintext: bool | None
) -> None:
    config = tmp_path / "etcd.yaml"
    config.write_text("backup-url: /archive\n" + f"backup-recipient: {text}\n" * (text is not None))
    found = [resolved(Values(*read_config_file(str(config)), from_file=True))]
    if text is not None:
        found.append(settings_of(URL, f"--backup-recipient={text.strip("'[]")}"))
        monkeypatch.setenv("ETCD_BACKUP_RECIPIENT", text.strip("'[]"))
    found.append(settings_of(URL))
    assert all((each.backup_recipients, each.backup_plaintext) == ([], plaintext) for each in found)


def test_start_fails_if_an_encryption_recipient_would_be_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = tmp_path / "config.yaml"
    config.write_text(f"backup-url: /nonexistent/archive\nbackup-recipients: [{KEYS[0]}]\n")
    with pytest.raises(SettingError, match="backup-recipients is not used, so backups would not be encrypted"):
        resolved(Values(*read_config_file(str(config)), from_file=True))
    config.write_text("backup-url: /nonexistent/archive\n")
    monkeypatch.setenv("ETCD_BACKUP_RECIPIENT", KEYS[0])
    with pytest.raises(SettingError, match="ETCD_BACKUP_RECIPIENT is not used"):
        resolved(Values(*read_config_file(str(config)), from_file=True))


def test_backup_keep_defaults_to_the_retention_policy_of_the_agent() -> None:
    assert settings_of(URL).backup_keep == ""
    assert DEFAULT_POLICY in FLAGS["backup-keep"].help


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        ([URL, "--backup-recipient=None"], "--backup-recipient: invalid recipient 'None'"),
        ([URL, f"--backup-recipient=none,{KEYS[0]}"], "invalid recipient 'none'"),
        ([URL, "--backup-recipient=", f"--backup-recipient={KEYS[0]}"], "invalid recipient ''"),
        ([URL, "--backup-keep=daily:3"], "--backup-keep: invalid retention rule"),
        ([URL, "--backup-work-dir=/nonexistent"], "--backup-work-dir: failed to write"),
        (["--backup-url=ftp://host/etcd"], "--backup-url: unsupported URL scheme"),
        ([f"--backup-recipient={KEYS[0]}"], "--backup-recipient requires --backup-url"),
        ([f"--backup-keep={DEFAULT_POLICY}"], "--backup-keep requires --backup-url"),
        ([RESTORE], "--backup-restore-if-empty requires --backup-url"),
        ([URL, "--backup-identity=key"], "used only by --backup-restore-if-empty"),
        ([URL, RESTORE, "--initial-cluster=a=http://a:1,b=http://b:1"], "--initial-cluster has 2 members"),
        ([URL, RESTORE, "--initial-cluster-state=existing"], "--initial-cluster-state is existing"),
        ([URL, RESTORE, "--discovery-srv=example.invalid"], "uses discovery"),
    ],
)
def test_invalid_settings_are_refused(words: list[str], problem: str) -> None:
    with pytest.raises(SettingError, match=re.escape(problem)):
        settings_of(*words)


def test_misplaced_secrets_are_not_logged(member: Member) -> None:
    member.flags = ["--backup-url", "s3://name:hunter2@bucket/etcd", f"--backup-identity={SECRET}"]
    member.env = {"ETCD_BACKUP_RECIPIENT": str(SECRET)}
    log = refusal(member)
    assert "a secret key was given" in log
    assert "hunter2" not in log
    assert str(SECRET) not in log


# The member's supervision of its backup agent


@pytest.mark.tier("release")
def test_an_unusable_store_or_agent_does_not_affect_the_member(member: Member, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    member.flags = [f"--backup-url={tmp_path}/file/archive"]
    member.start()
    until(lambda: member.metric("quorate_backup_errors_total"), why=member.log_tail)
    assert "failed to start backing up" in member.log()
    (tmp_path / "file").unlink()
    wait_archived(member, put(member, "a"))
    agent = agent_of(member)
    member.kill()
    until(lambda: not is_running(agent), why="the agent outlives its member")

    # Simulate a broken backup agent that floods its stdout, never reads its stdin, and never exits.
    (tmp_path / "sitecustomize.py").write_text(
        "import os, sys\n"
        "while 'quorate.ops.backup.agent.sidecar' in sys.orig_argv:\n"
        """    os.write(1, b'{"status": 1}\\n[]\\n\\xff\\n' + b'[' * 20000 + b'\\n')\n"""
    )
    member.env = {"PYTHONPATH": f"{tmp_path}:{quorate_path()}"}
    member.start()
    until(lambda: member.log().count("output of the backup process") > 10, why=member.log_tail)
    put(member, "b")
    assert member.metric("quorate_backup_active") == 0
    agent = agent_of(member)
    assert member.stop() == -signal.SIGTERM
    assert "closed etcd server" in member.log_tail()
    until(lambda: not is_running(agent), why="the agent outlives its member")


@pytest.mark.tier("ci")
def test_backup_agent_needs_no_extra_settings_for_tls_and_authentication(member: Member, tmp_path: Path) -> None:
    """The agent must connect even if the member's certificate is valid neither for client auth nor for 127.0.0.1."""
    # The agent polls at its default interval. Adding a user triggers a snapshot, and with
    # the short test intervals the agent's archive verification could overlap that snapshot and fail.
    member.env |= DEFAULT_TICK
    certs(tmp_path, "m1")
    key, cert, archive = tmp_path / "key.pem", tmp_path / "cert.pem", tmp_path / "archive"
    made = run(
        *f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=etcd.invalid -keyout {key} -out {cert}".split(),
        *["-addext", "extendedKeyUsage=serverAuth", "-addext", "subjectAltName=DNS:etcd.invalid"],
    )
    assert made.returncode == 0, made.stderr
    url = f"https://127.0.0.1:{free_port()}"
    member.flags = [f"--backup-url={archive}", f"--listen-client-urls={url}", f"--listen-metrics-urls={member.url}"]
    member.flags += [f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={tmp_path}/m1/ca.pem"]
    member.flags += ["--client-cert-auth", "--bcrypt-cost=4"]
    wait_archived(member.start(), 1)
    tls = TlsOptions("", f"{tmp_path}/m1/client.pem", f"{tmp_path}/m1/client-key.pem", skip_verify=True)
    with BlockingClient(url, tls=tls) as client:
        client.user_add("root", "secret")
        client.role_add("root")
        client.user_grant_role("root", "root")
        client.auth_enable()
        with pytest.raises(EtcdError):
            client.get("a")
    with BlockingClient(url, tls=tls, user="root", password="secret") as client:
        revision = client.put("a", "b", lease=client.lease_grant(600).ID).header.revision
    wait_archived(member, revision)
    # The changes of users can cause several snapshots. Only the last one has authentication enabled.
    until(lambda: any(head.auth.endswith("enabled") for head in heads(archive)), 60, member.log_tail)
    until(lambda: "verified the archive" in member.log().rpartition('"reason":"auth"')[2], 60, member.log_tail)
    assert member.metric("quorate_backup_errors_total") == 0, member.log_tail()
    if sys.platform == "linux":
        assert member.process is not None
        names = unix_socket_names(member.process.pid, agent_of(member))
        assert set(names) == {""}, "other processes could connect to a socket that has a name"
    restored = json.loads(quorate("restore", archive, f"--output={tmp_path}/db", "-w", "json"))
    assert (restored["revision"], restored["leases"], restored["warnings"]) == (revision, 1, [])


def unix_socket_names(*pids: int) -> list[str]:
    links = set()
    for path in [path for pid in pids for path in Path(f"/proc/{pid}/fd").iterdir()]:
        with suppress(FileNotFoundError):
            links.add(os.readlink(path))
    rows = [line.split() for line in Path("/proc/net/unix").read_text().splitlines()]
    return ["".join(row[7:]) for row in rows if f"socket:[{row[6]}]" in links]


# Backup of a three-member cluster


@pytest.mark.tier("ci")
def test_backup_fails_over_between_three_members_and_restores_the_cluster(tmp_path: Path) -> None:
    archive = tmp_path / "archive"
    with closing(Cluster(["quorate"] * 3, [f"--backup-url={archive}"])) as cluster:
        members = cluster.start().members
        first = wait_only_leader_uploads(cluster)

        first.kill()
        wait_only_leader_uploads(cluster)

        first.start()
        first = wait_only_leader_uploads(cluster)

        agent = agent_of(first)
        os.kill(agent, signal.SIGKILL)
        until(lambda: agent_of(first) != agent, why=first.log_tail)
        assert first.metric("quorate_backup_last_upload_timestamp_seconds") > 0
        first = wait_only_leader_uploads(cluster)

        expected = content(first)
        for each in members:
            os.kill(agent_of(each), signal.SIGKILL)
            each.kill()
            shutil.rmtree(each.data_dir)
            assert "Traceback" not in each.log()
        quorate("backup", "verify", archive)
        for each in members:
            flags = [f"--data-dir={each.data_dir}", f"--name={each.name}", f"--initial-cluster={each.initial_cluster}"]
            quorate("restore", archive, *flags)
        leader = cluster.start().leader()
        assert content(leader) == expected
        wait_only_leader_uploads(cluster)
        assert histories(archive) == ["0001", "0002"]


# Automatic restore after the loss of a disk


@pytest.mark.tier("release")
def test_a_member_restores_itself_after_each_disk_loss(member: Member, tmp_path: Path) -> None:
    archive, wal, identity = tmp_path / "archive", tmp_path / "wal", tmp_path / "identity"
    identity.write_text(f"{SECRET}\n")
    backup = [f"--backup-url={archive}", f"--backup-recipient={KEYS[0]},{KEYS[1]}", f"--wal-dir={wal}"]
    member.flags = [*backup, RESTORE, f"--backup-identity={identity}", *FAST_ELECTIONS]
    archive.mkdir()
    wait_archived(member.start(), 1)
    for loss in range(3):
        revision = put(member, f"key {loss}", 600)
        expected = content(member)
        # Send SIGTERM to the backup agent as well as to the member, as systemd does when it stops a service.
        os.kill(agent_of(member), signal.SIGTERM)
        member.stop()
        if loss == 1:  # simulate the files that an interrupted restore leaves
            Path(member.data_dir, STAGING, "data").mkdir(parents=True)
            Path(member.data_dir, "member").rename(f"{member.data_dir}/{STAGING}/data/member.tmp")
        else:
            shutil.rmtree(member.data_dir)
            shutil.rmtree(wal)
        assert content(member.start()) == expected
        assert os.listdir(member.data_dir) == ["member"]
        wait_archived(member, revision + 1)
    assert histories(archive) == ["0001", "0002", "0003", "0004"]
    member.stop()
    identity.unlink()
    assert content(member.start()) == expected
    assert member.log().count("restored the member from the archive") == 3


@pytest.mark.tier("release")
def test_an_embedded_member_backs_up_and_restores_itself(tmp_path: Path) -> None:
    settings = {"backup_url": str(tmp_path), "backup_restore_if_empty": True}
    with EmbeddedMember(**settings) as first, first.client() as client:
        # A stopping member waits only 3 s for its agent, which can take longer than that to start.
        until(lambda: any(head.snapshot for head in heads(tmp_path)), 60)
        client.put("kept", "yes")
    with EmbeddedMember(**settings) as second, second.client() as client:
        assert client.get("kept").value == b"yes"


@pytest.mark.tier("release")
def test_restore_if_empty_refuses_to_start_if_archive_is_unusable(member: Member, tmp_path: Path) -> None:
    archive = tmp_path / "archive"
    backup = [f"--backup-url={archive}", f"--backup-recipient={SECRET.to_public()}"]
    identity = f"--backup-identity={tmp_path}/identity"
    (tmp_path / "identity").write_text(f"{SECRET}\n")
    member.flags = [*backup, RESTORE, identity]
    assert "does not exist; mount its volume" in refusal(member)
    member.flags = [f"--backup-url=s3://bucket/etcd?endpoint=http://127.0.0.1:{free_port()}&region=local", RESTORE]
    member.env = {"AWS_ACCESS_KEY_ID": "dummy", "AWS_SECRET_ACCESS_KEY": "dummy"}
    assert "failed to list s3://bucket/etcd" in refusal(member)

    with closing(Member("quorate", flags=backup)) as original:
        original.env = short_intervals(quorate_path())
        wait_archived(original.start(), put(original, "a"))
        member.flags = [*backup, RESTORE, identity]
        assert "a running cluster is writing to the archive" in refusal(member)
        original.stop()
        before = files_in(archive)

        # Without --backup-restore-if-empty, a member that lost its data starts empty but with its old cluster ID. Its
        # backup agent must add nothing to the archive but the record of its refusal.
        shutil.rmtree(original.data_dir)
        original.start()
        original.wait_for_log("is not this cluster's")
        assert original.metric("quorate_backup_active") == 0
        original.stop()
        (record,) = archive.glob("*/refusals/*")
        assert files_in(archive) == before | {record: record.read_bytes()}

    member.flags = [*backup, RESTORE]
    assert "is encrypted; set --backup-identity" in refusal(member)
    member.flags.append(identity)
    for snapshot in archive.glob("*/snapshots/*"):
        snapshot.write_bytes(snapshot.read_bytes()[:-1])
    assert "checksum mismatch" in refusal(member)
    assert os.listdir(member.data_dir) == []

    member.flags = []
    assert b"quorate_backup" not in member.start().get("/metrics")


# Handover between backup agents, and restarts of an agent


@pytest.mark.tier("release")
def test_agents_follow_a_change_of_leader_without_polling(tmp_path: Path) -> None:
    with closing(Cluster(["quorate"] * 2, [f"--backup-url={tmp_path}"])) as cluster:
        for each in cluster.members:
            each.env = short_intervals(quorate_path()) | {"TEST_NO_STANDBY_POLLS": "1"}
        leader = wait_only_leader_uploads(cluster.start())
        with BlockingClient(leader.endpoint, timeout_s=20) as client:
            own = client.status().header.member_id
            client.move_leader(next(each.ID for each in client.members() if own != each.ID))
        wait_only_leader_uploads(cluster)
        until(lambda: "standing by" in leader.log(), 30, leader.log_tail)
        assert "exited" not in leader.log()


def test_failure_to_start_a_child_process_is_retried_with_backoff() -> None:
    class Unstartable(Child):
        def spawn(self):
            raise OSError("out of memory")

    loop = Mock(monotonic_ns=lambda: 0, supervisor=FakeLoop().supervisor)
    Unstartable("child", "backup", NullLog(), loop).start()
    for _ in range(8):
        loop.later.call_args.args[1]()
    assert [call.args[0] / 1e9 for call in loop.later.call_args_list] == [0.25, 0.5, 1, 2, 4, 8, 16, 30, 30]
