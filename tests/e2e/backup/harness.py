"""Runs backup agents as processes, and reads snapshot files without the backup package's own reader."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from quorate.interfaces import NullLog
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import ArchiveHistory, history_names, load_histories, load_history
from quorate.ops.backup.codec import read_identities
from quorate.ops.backup.objects import now_us
from quorate.ops.backup.restore import Restored, restore_file
from quorate.ops.backup.store import open_store
from quorate.ops.backup.target import Target, locate
from quorate.ops.offline.files import leaves, meta_value, reading
from quorate.proto.auth_pb2 import Role, User
from quorate.proto.kv_pb2 import KeyValue
from quorate.runtime.disk import OsDisk
from quorate.storage import schema
from tests.support import in_process, oracle
from tests.support.forking import SOURCE, Run, start_forked
from tests.support.internal_errors import LogCheck
from tests.support.oracle import QUORATE, Member, environment, run, upstream_binary
from tests.support.waiting import until

DEFAULT_TICK = {"TEST_DEFAULT_TICK": "1"}  # with `short_intervals`, the agent still polls and uploads once a second


def short_intervals(python_path: str = SOURCE) -> dict[str, str]:
    """Return the environment variables that make a backup agent poll and upload five times as often."""
    return {"PYTHONPATH": os.pathsep.join(filter(None, [str(Path(__file__).parent / "short_intervals"), python_path]))}


def undo(member: Member, *words: object) -> tuple[object, ...]:
    return "undo", f"--endpoints={member.endpoint}", "--command-timeout=30s", *words


def quorate(*words: object) -> subprocess.CompletedProcess[str]:
    """Run a backup, restore or undo command in the test process, to avoid the startup time of a new interpreter.

    The exception is `backup run`. It runs until it fails, so it is started as a subprocess with a timeout.
    """
    texts = list(map(str, words))
    return run(*QUORATE, *texts, timeout=100) if texts[:2] == ["backup", "run"] else in_process.quorate(*texts)


def succeeds(*words: object) -> str:
    done = quorate(*words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def fails(*words: object) -> str:
    done = quorate(*words)
    assert done.returncode != 0, done.stdout
    return done.stderr


def keygen(path: Path) -> str:
    return succeeds("backup", "keygen", path).strip()


class AgentProcess:
    """A backup agent process (`quorate backup run`) that writes its archive to a local directory."""

    def __init__(self, archive: Path, endpoints: str, *flags: str, default_intervals: bool = False) -> None:
        self.archive = archive
        self._env = environment(short_intervals() | (DEFAULT_TICK if default_intervals else {}))
        self._can_fork = oracle.use_fork_server and not default_intervals  # a fork server has imported the intervals
        self._command = [*QUORATE, "backup", "run", str(archive), f"--endpoints={endpoints}", *flags]
        self._log = archive.parent.resolve() / f"agent-{id(self)}.log"
        self.process: subprocess.Popen[bytes] | Run | None = None

    def start(self) -> AgentProcess:
        self._errors = LogCheck("the backup agent", self._log)
        with self._log.open("ab") as log, open(os.devnull) as stdin:
            if self._can_fork and self._command[: len(QUORATE)] == list(QUORATE):
                words = self._command[len(QUORATE) :]
                self.process = start_forked("quorate", words, self._env, os.getcwd(), stdin, log, log)
            else:
                self.process = subprocess.Popen(self._command, stdout=log, stderr=log, env=self._env)
        return self

    @property
    def log(self) -> str:
        return self._log.read_text()

    def stop(self, number: int = signal.SIGTERM) -> int:
        process, self.process = self.process, None
        if process is None:
            return 0
        process.send_signal(number)
        status = process.wait(30)
        self._errors.close(status)
        return status

    def history(self) -> ArchiveHistory:
        store = open_store(str(self.archive))
        names = history_names(store)
        return load_history(store, names[-1]) if names else ArchiveHistory(store, "")

    def wait(self, condition):
        """Wait until `condition` is true for the newest history in the archive."""

        def holds():
            assert self.process is not None
            assert self.process.poll() is None, self.log
            return condition(self.history())

        return until(holds, 60, lambda: self.log)

    def settle(self) -> None:
        """Wait until the backup agent has archived all changes so far, and has no snapshot upload in progress."""
        for _ in range(2):
            since_us = now_us()
            self.wait(lambda history, since_us=since_us: history.head.snapshot and history.head.time_us > since_us)
        until(lambda: self.log.rfind("taking a full") <= self.log.rfind("uploaded a full"), 60, lambda: self.log)


@contextmanager
def backing_up(archive: Path, endpoints: str, *flags: str, default_intervals: bool = False) -> Iterator[AgentProcess]:
    """Run a backup agent during a `with` block, which is entered once the cluster's current state is archived."""
    agent = AgentProcess(archive, endpoints, *flags, default_intervals=default_intervals).start()
    since_us = now_us()
    try:
        agent.wait(lambda history: history.head.snapshot and history.head.time_us > since_us)
        yield agent
    finally:
        agent.stop(signal.SIGKILL)


def files_in(folder: Path) -> dict[Path, bytes]:
    """Return the content of each file. No agent may be writing to the folder."""
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def objects_of(archive: Path) -> list[Path]:
    """Return the paths of an archive's objects, without the temporary files of unfinished writes."""
    return sorted(path for path in archive.rglob("*") if path.is_file() and not path.name.startswith("."))


def open_archive(path: Path, identity: Path | None = None) -> Archive:
    return Archive(open_store(str(path)), read_identities(str(identity)) if identity else [])


def restore(archive: Archive, path: Path, **target) -> Restored:
    with path.open("w+b") as file:
        return restore_file(archive, locate(archive, load_histories(archive.store), Target(**target)), file)


@dataclass
class Content:
    """The keys, leases, users and roles of a cluster or a snapshot."""

    revision: int
    keys: dict[bytes, KeyValue]
    leases: dict[int, int]  # the granted TTL by lease ID
    users: dict[str, list[str]]
    roles: dict[str, list]


def content_of_cluster(client) -> Content:
    found = client.range(b"", prefix=True)
    return Content(
        found.header.revision,
        {each.key: each for each in found.kvs},
        {lease: client.lease_time_to_live(lease).grantedTTL for lease in client.leases()},
        {name: client.user_get(name) for name in client.users()},
        # Ignore the root role's permissions: etcd 3.6 and later report one that is not stored in the database.
        {name: client.role_get(name) if name != "root" else [] for name in client.roles()},
    )


def content_of_file(path: Path) -> Content:
    with reading(OsDisk(), str(path), NullLog()) as (db, tx):
        assert list(db.check()) == []

        def pairs(bucket):
            return [pair for scan in leaves(tx.bucket(bucket)) for pair in zip(scan.keys, scan.values, strict=True)]

        keys, revision = {}, max(compact_revision(tx), 1)
        for position, record in pairs(schema.KEY):
            pair, revision = KeyValue.FromString(record), max(revision, int.from_bytes(position[:8]))
            keys[pair.key] = None if position.endswith(b"t") and len(position) == 18 else pair
        return Content(
            revision,
            {key: pair for key, pair in keys.items() if key and pair is not None},
            dict(schema.decode_lease(value)[:2] for _, value in pairs(schema.LEASE)),
            {name.decode(): list(User.FromString(value).roles) for name, value in pairs(schema.AUTH_USERS)},
            {name.decode(): list(Role.FromString(value).keyPermission) for name, value in pairs(schema.AUTH_ROLES)},
        )


def compact_revision(tx) -> int:
    return int.from_bytes((meta_value(tx, schema.SCHEDULED_COMPACT_REV) or b"")[:8])


def member_flags(member: Member) -> list[str]:
    """Return the flags with which `quorate restore` and `etcdutl snapshot restore` create a member's directory."""
    return [
        f"--data-dir={member.data_dir}",
        f"--name={member.name}",
        f"--initial-cluster={member.initial_cluster or f'{member.name}={member.peer_url}'}",
        f"--initial-advertise-peer-urls={member.peer_url}",
    ]


def restore_with_upstream(snapshot: Path, member: Member, *flags: str) -> None:
    done = run(upstream_binary("etcdutl"), "snapshot", "restore", str(snapshot), *member_flags(member), *flags)
    assert done.returncode == 0, done.stderr
