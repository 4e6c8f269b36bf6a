"""Upgrade a cluster from an earlier release and downgrade it again, one member at a time: `make upgrade-check`.

    python -m bench.upgrade OLD/bin/etcd

Three members run with mutual TLS, the settings of deploy/, backups and the audit log, under the load of bench.failover.
After each direction, no acknowledged write may be lost or repeated, the members must agree, and `quorate doctor` must
report no error. The backup must be one history without a gap, which both releases restore to the cluster's keys.
The steps are those of docs/operate/operations.md: the new tools are used from the start, and each direction ends with a
defragmentation and a new snapshot. Before each direction, each release sends a Raft snapshot to the other one.
Failed requests are only reported, because an earlier release may fail some when its leader stops.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import bench.failover
from bench.failover.events import TIMEOUT_S, prefix_of, run_round
from bench.failover.members import Deployment
from bench.failover.results import summary
from bench.kubernetes.processes import build_load, workspace
from quorate.proto.rpc_pb2 import DefragmentRequest, PutRequest, RangeRequest
from tests.compat.interchange.checksums import verified
from tests.e2e.backup.harness import content_of_file
from tests.support.oracle import (
    LONG_TIMEOUT_FLAGS,
    QUORATE,
    QUORATE_ETCDCTL,
    QUORATE_ETCDUTL,
    Member,
    environment,
    quorate_command,
    quorate_path,
)
from tests.support.waiting import until

SNAPSHOT_FLAGS = ("--snapshot-count=50", "--snapshot-catchup-entries=10")


def output(etcd: Path, program: str, *words: object, allowed: tuple[int, ...] = (0,)) -> str:
    """Run a command of the build that has this `etcd`."""
    command = [etcd.with_name(program), *map(str, words)]
    done = subprocess.run(command, env=environment({"PYTHONPATH": ""}), capture_output=True, text=True, check=False)
    assert done.returncode in allowed, (command, done.stdout, done.stderr)
    return done.stdout


def client_flags(deployment: Deployment, member: Member) -> list[str]:
    return [f"--endpoints={member.url}", *LONG_TIMEOUT_FLAGS, *(f"-{flag}" for flag in deployment.load_command[1:])]


def restart(deployment: Deployment, member: Member, etcd: Path, *flags: str) -> None:
    """Restart a member with a build, and with flags for this start only."""
    member.stop()
    deployment.executables[member], usual = str(etcd), member.flags
    member.flags = [*usual, *flags]
    deployment.launch(member)
    member.flags = usual
    deployment.cluster.wait_healthy()


def check_snapshot(deployment: Deployment, member: Member, saver: Path, builds: list[Path], folder: Path) -> int:
    """Each build verifies and restores a snapshot of the member. Return its bytes without checksums."""
    path = folder / "snapshot.db"
    output(saver, "etcdctl", "snapshot", "save", path, *client_flags(deployment, member))
    for etcd in builds:
        output(etcd, "etcdutl", "verify", path)
        output(etcd, "quorate", "restore", path, f"--data-dir={folder}/restored")
        shutil.rmtree(folder / "restored")
    return verified(path).unprotected


def exchange_snapshots(deployment: Deployment, running: Path, other: Path, new: Path, folder: Path) -> None:
    """Let one member run the build `other` for a while. It receives a Raft snapshot, and then sends one."""
    cluster, (first, second, _) = deployment.cluster, deployment.members
    builds = {first: other, second: running}
    for member, etcd in builds.items():
        restart(deployment, member, etcd, *SNAPSHOT_FLAGS)
    for sender, receiver in ((second, first), (first, second)):
        deployment.move_leader(cluster.leader(TIMEOUT_S), sender)
        receiver.stop()
        received = receiver.log().count("applied snapshot")
        for number in range(300):
            cluster.call(sender, "KV/Put", PutRequest(key=b"/lagging/%d" % number, value=bytes(number * 30)))
        restart(deployment, receiver, builds[receiver], *SNAPSHOT_FLAGS)
        assert receiver.log().count("applied snapshot") > received, f"{receiver.name} has received no snapshot"
        cluster.agree(TIMEOUT_S)
        check_snapshot(deployment, receiver, new, [new], folder)
    for member in builds:
        restart(deployment, member, running)
    print("each release has installed a snapshot of the other one")


def defragment(deployment: Deployment, running: Path, new: Path, folder: Path) -> None:
    """Defragment each member. The tools of its release, and the new ones, must then accept its snapshot."""
    for member in deployment.members:
        deployment.cluster.call(member, "Maintenance/Defragment", DefragmentRequest(), TIMEOUT_S)
        unprotected = check_snapshot(deployment, member, running, list({running, new}), folder)
        assert running != new or not unprotected, f"{member.name} has {unprotected} bytes without checksums"
    print("    after a defragmentation, the tools restore a snapshot of each member")


def check_members(deployment: Deployment, running: Path, new: Path) -> None:
    """All members run the build `running`, and hold the same data."""
    (version,) = re.findall(r"Quorate Version: (\S+)", output(running, "etcd", "--version"))
    deployment.cluster.agree(TIMEOUT_S)
    flags = client_flags(deployment, deployment.members[0])
    report = json.loads(output(new, "quorate", "doctor", "-w", "json", *flags, allowed=(0, 1)))
    assert [each["version"] for each in report["versions"]] == [f"Quorate {version}"] * 3, report
    print("    doctor's warnings:", ", ".join(each["check"] for each in report["findings"]) or "none")


def check_backup(deployment: Deployment, archive: Path, builds: list[Path], folder: Path) -> None:
    """Each build finds one complete window in the archive, and restores the cluster's keys from it."""
    stored = deployment.cluster.call(deployment.members[0], "KV/Range", RangeRequest(key=b"\0", range_end=b"\0"))
    for etcd in builds:
        history = wait_for_backup(etcd, archive, stored.header.revision)
        assert (len(history["windows"]), history["gaps"], history["problems"]) == (1, [], []), history
        output(etcd, "quorate", "backup", "verify", archive)
        output(etcd, "quorate", "restore", archive, f"--output={folder}/restored.db")
        assert content_of_file(folder / "restored.db").keys == {each.key: each for each in stored.kvs}
        (folder / "restored.db").unlink()
    print(f"    both releases restore all {len(stored.kvs)} keys")


def wait_for_backup(etcd: Path, archive: Path, revision: int) -> dict:
    """Wait until the archive reaches a revision, and return its only history."""

    def histories() -> list[dict]:
        return json.loads(output(etcd, "quorate", "backup", "list", archive, "-w", "json"))["histories"]

    def archived() -> bool:
        return any(window["last_revision"] >= revision for each in histories() for window in each["windows"])

    until(archived, TIMEOUT_S, lambda: f"the backup has not reached revision {revision}: {histories()}")
    (history,) = histories()
    return history


def upgrade_and_back(deployment: Deployment, old: Path, new: Path, folder: Path) -> None:
    archive = folder / "archive"
    archive.mkdir()
    for member in deployment.members:
        member.flags += [f"--backup-url={archive}", "--audit-log=audit.log"]
    deployment.executables = dict.fromkeys(deployment.members, str(old))
    deployment.start()
    until(lambda: any(archive.glob("*/heads/*.json")), TIMEOUT_S, "no backup has begun")  # until then, `list` fails
    wait_for_backup(new, archive, 1)
    rounds = []
    for direction, source, target in (("upgrade", old, new), ("downgrade", new, old)):
        exchange_snapshots(deployment, source, target, new, folder)
        deployment.executables = dict.fromkeys(deployment.members, str(target))
        rounds.append(run_round(deployment, "restart", len(rounds)))
        for number, each in enumerate(rounds):
            for member in deployment.members:
                each.check(deployment.versions(member, prefix_of(number)))
        print(summary(direction, rounds[-1:]))
        assert all(each.correct for each in rounds), summary("both directions", rounds)
        defragment(deployment, target, new, folder)
        check_members(deployment, target, new)
        check_backup(deployment, archive, [old, new], folder)


def new_build(folder: Path) -> Path:
    """Return the `etcd` of QUORATE_ETCD. Without that variable, write commands that run this source tree."""
    if chosen := os.environ.get("QUORATE_ETCD"):
        return Path(chosen)
    commands = {"etcd": quorate_command(), "etcdctl": QUORATE_ETCDCTL, "etcdutl": QUORATE_ETCDUTL, "quorate": QUORATE}
    for name, words in commands.items():
        (folder / name).write_text(
            f'#!/bin/sh\nPYTHONPATH={shlex.quote(quorate_path())} exec {shlex.join(words)} "$@"\n'
        )
        (folder / name).chmod(0o700)
    return folder / "etcd"


def main(old: Path) -> None:
    with workspace() as folder:
        load = build_load(Path(bench.failover.__file__).parent, folder)
        with contextlib.closing(Deployment(folder, load, ["quorate"] * 3, tls=True, other=None)) as deployment:
            try:
                upgrade_and_back(deployment, old, new_build(folder), folder)
            except Exception:
                for member in deployment.members:
                    print(f"The log of {member.name} ends with:\n{member.log_tail()}", file=sys.stderr)
                raise


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
