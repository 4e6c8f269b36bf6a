"""Follows the guides to migrate and roll back, and checks that the cluster keeps serving what etcd served."""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from quorate.proto import rpc_pb2 as pb
from tests.compat.pasts.old_cluster import ENABLE_V2, OldCluster
from tests.support.oracle import QUORATE, QUORATE_ETCDCTL, QUORATE_ETCDUTL, Member, run
from tests.support.waiting import until

SKIP_V2_CHECK = "--v2-deprecation=write-only-skip-check"
PROBES = b"~probe/"  # the prefix of the keys that are written during the migration; it sorts after the others


@dataclass(frozen=True)
class Served:
    """What a member serves."""

    members: dict[int, tuple[str, list[str], list[str], bool]]  # name, peer URLs, client URLs, and the learner flag
    keys: list[Any]
    users: dict[str, list[str]]
    roles: dict[str, list[Any]]
    leases: dict[int, tuple[int, list[bytes]]]


def served_by(cluster: OldCluster, member: Member) -> Served:
    def call(method: str, request: Any) -> Any:
        return cluster.call(member, method, request)

    keys = call("KV/Range", pb.RangeRequest(key=b"\0", range_end=PROBES)).kvs  # first: it waits for all writes
    listed = call("Cluster/MemberList", pb.MemberListRequest()).members
    users = call("Auth/UserList", pb.AuthUserListRequest()).users
    roles = call("Auth/RoleList", pb.AuthRoleListRequest()).roles
    lease_ids = [each.ID for each in call("Lease/LeaseLeases", pb.LeaseLeasesRequest()).leases]
    leases = [call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=each, keys=True)) for each in lease_ids]
    return Served(
        {each.ID: (each.name, list(each.peerURLs), list(each.clientURLs), each.isLearner) for each in listed},
        list(keys),
        {name: list(call("Auth/UserGet", pb.AuthUserGetRequest(name=name)).roles) for name in users},
        {name: list(call("Auth/RoleGet", pb.AuthRoleGetRequest(role=name)).perm) for name in roles if name != "root"},
        {each.ID: (each.grantedTTL, sorted(each.keys)) for each in leases},
    )


def digest(directory: str) -> dict[str, str]:
    """Return the SHA-256 of every file below a directory."""
    found = {}
    for path in filter(Path.is_file, Path(directory).rglob("*")):
        with path.open("rb") as file:
            found[str(path)] = hashlib.file_digest(file, "sha256").hexdigest()
    return found


class RestoredError(Exception):
    """A refusal has advised a restore, which has succeeded. The cluster has new members, and all run Quorate."""


class Migration:
    """The constructor raises AssertionError or CommandError if the old cluster is not healthy."""

    def __init__(self, cluster: OldCluster, flags: list[str], note: Callable[[str], None] = print) -> None:
        """`flags` are added for Quorate."""
        self.cluster, self.flags, self.note = cluster, flags, note
        self.removes_v2_keys = False  # the remedy for a refusal; otherwise it is the flag
        self._old_flags = [each for each in cluster.flags if each != ENABLE_V2]
        self._probes = 0
        self._restarted: set[int] = set()
        cluster.wait_healthy()
        cluster.ask("KV/DeleteRange", pb.DeleteRangeRequest(key=PROBES, range_end=b"\0"))
        self._real = {cluster.own_id(each): each for each in cluster.members}
        self.expected = self._served(cluster.voters()[0])
        urls = {member_id: listed[1] for member_id, listed in self.expected.members.items()}
        assert urls == {member_id: [each.peer_url] for member_id, each in self._real.items()}, f"etcd lists {urls}"
        self.check()

    def _served(self, member: Member) -> Served:
        """Return what a member serves, without two mistakes of etcd that Quorate must not repeat.

        etcd 3.6 lists former members that Raft does not know. Older versions list a learner as a voter once it has been
        updated, although it does not vote.
        """
        served = served_by(self.cluster, member)
        members = served.members
        if self._restarted and self.cluster.version == "3.6":
            members = {key: self._published(key, listed) for key, listed in members.items()}
        if member.kind == "3.6":
            members = {member_id: listed for member_id, listed in members.items() if member_id in self._real}
        elif member.kind != "quorate":
            learners = [member_id for member_id, each in self._real.items() if each in self.cluster.learners]
            members = {key: (*listed[:3], listed[3] or key in learners) for key, listed in members.items()}
        return replace(served, members=members)

    def _published(self, member_id: int, listed: tuple) -> tuple:
        """Allow a known gap: etcd 3.6 may have another member's name and client URLs only in memory.

        They are then missing after a restart, until that member restarts too, which it does for its own migration.
        """
        is_pending = member_id in self._real and member_id not in self._restarted and not listed[2]
        name, _, client_urls, _ = self.expected.members[member_id] if is_pending else listed
        return name, listed[1], client_urls, listed[3]

    def check(self) -> None:
        """Write through every running voter, and compare what each serves."""
        cluster = self.cluster
        voters = [each for each in cluster.voters() if each.process]
        for member in voters * 3:
            self._probes += 1
            cluster.call(member, "KV/Put", pb.PutRequest(key=b"%b%d" % (PROBES, self._probes)))
        for member in voters:
            served = self._served(member)
            for part, expected in vars(self.expected).items():
                found = getattr(served, part)
                assert found == expected, f"{member.name} ({member.kind}) has the {part} {found}, and not {expected}"
            request = pb.RangeRequest(key=PROBES, range_end=b"\0", count_only=True)
            assert cluster.call(member, "KV/Range", request).count == self._probes, f"{member.name} has lost a write"

    # -- The guides' steps

    def doctor(self) -> tuple[int, str]:
        done = run(*QUORATE, "doctor", *self.cluster.client_flags(*self.cluster.voters()))
        assert " checks: " in done.stdout, done.stdout + done.stderr
        return done.returncode, done.stdout

    def prepare(self) -> None:
        """Run doctor, whose advice on versions is ignored, and take a verified snapshot."""
        self.doctor()
        member = self.cluster.voters()[0]
        path = f"{member.owned}/before-migration.db"
        save = (*QUORATE_ETCDCTL, *self.cluster.client_flags(member), "snapshot", "save", path)
        for command in (save, (*QUORATE_ETCDUTL, "verify", path)):
            done = run(*command)
            assert done.returncode == 0, done.stdout + done.stderr

    def migrate(self, *members: Member) -> None:
        """Migrate members at the same time."""
        self.note(f"migrate {', '.join(each.name for each in members)}")
        with_v2_keys = [each for each in members if ENABLE_V2 in each.flags and self._v2_keys(each)]
        for member in members:
            member.stop()
        refused = [member for member in members if self._is_refused(member, member in with_v2_keys)]
        if refused and self.removes_v2_keys:
            self._remove_v2_keys(members)
        before = {member: digest(member.data_dir) for member in members if self.cluster.version == "3.5"}
        self._restarted |= {member_id for member_id, each in self._real.items() if each in members}
        for member in members:
            skips = member in refused and not self.removes_v2_keys
            member.kind, member.flags = "quorate", [*self._old_flags, *self.flags, *[SKIP_V2_CHECK] * skips]
            member.start(wait=False)
        for member in members:
            try:
                member.wait_healthy()
            except RuntimeError:
                if "writes a second time" not in member.log() and "stored its consistent index" not in member.log():
                    raise
                assert digest(member.data_dir) == before[member], "the refused start has changed the files"
                self._restore_from(member)
            member.flags = [*self._old_flags, *self.flags]
        self.check()

    def _v2_keys(self, member: Member) -> list[str]:
        return self.cluster.old_etcdctl("--no-sync", f"--endpoints={member.url}", "ls", api=2).split()

    def _is_refused(self, member: Member, has_v2_keys: bool) -> bool:
        """Return whether etcd served v2 keys, or its snapshot still has some. A start must then change nothing."""
        checked = run(*QUORATE_ETCDUTL, "check", "v2store", f"--data-dir={member.data_dir}")
        has_run_quorate = '"quorate-version"' in member.log()
        assert checked.returncode or not has_v2_keys or has_run_quorate, "`etcdutl check v2store` misses the keys"
        if has_run_quorate or not (has_v2_keys or (checked.returncode and "v2store" in checked.stderr)):
            return False
        before, old = digest(member.data_dir), member.kind
        member.kind = "quorate"
        done = run(*member.command_line())
        member.kind = old
        assert done.returncode == 1, done.stderr
        assert SKIP_V2_CHECK in done.stderr, done.stderr
        assert digest(member.data_dir) == before, f"the refused start has changed the files of {member.name}"
        self.note(f"{member.name} refuses its v2 keys")
        return True

    def _remove_v2_keys(self, stopped: tuple[Member, ...]) -> None:
        """Follow the advice of the refusal."""
        self.note("remove the v2 keys")
        for is_first in (True, False):
            for member in stopped:
                member.flags = [*self._old_flags, ENABLE_V2, "--snapshot-count=1"]
                member.start(wait=False)
            self.cluster.wait_healthy()
            words = ("--no-sync", f"--endpoints={stopped[0].url}")
            for key in self._v2_keys(stopped[0]) if is_first else []:
                self.cluster.old_etcdctl(*words, "rm", "--recursive", key, api=2)
            for member in stopped:
                member.stop()

    def _restore_from(self, member: Member) -> None:
        """Follow the advice of the refusal. Raises RestoredError."""
        self.note(f"{member.name} refuses its stuck index; restore its database")
        cluster, path = self.cluster, f"{member.data_dir}/member/snap/db"
        command = [*QUORATE_ETCDUTL, "snapshot", "restore", path, "--skip-hash-check"]
        cluster.flags = [*self._old_flags, *self.flags]
        cluster.replace_all("quorate", [0] * len(cluster.voters()), command)
        self.expected = replace(self.expected, members=served_by(cluster, cluster.members[0]).members)
        self.restart_each()
        raise RestoredError

    def roll_back(self, member: Member) -> None:
        self.note(f"roll back {member.name}")
        member.flags = [*self._old_flags]
        self.cluster.restart(member, self.cluster.version)
        self.check()

    def wait_for_format(self, version: str) -> None:
        members, wanted = self.cluster.members, f'"storage":"{version}"'.encode()
        until(lambda: all(wanted in each.get("/version") for each in members), why=f"the format is not {version}")

    def enable_downgrade(self) -> None:
        self.note("enable a downgrade to 3.6")
        self.cluster.ask("Maintenance/Downgrade", pb.DowngradeRequest(action="ENABLE", version="3.6.0"))
        self.wait_for_format("3.6.0")

    def move(self, member: Member) -> None:
        """Give a member another peer URL."""
        self.note(f"update the peer URL of {member.name}")
        self.cluster.move(member)
        member_id = self.cluster.own_id(member)
        name, _, client_urls, is_learner = self.expected.members[member_id]
        self.expected.members[member_id] = (name, [member.peer_url], client_urls, is_learner)
        self.check()

    def restart_each(self) -> None:
        """Restart every member. The others must serve meanwhile, unless it is the sole voter."""
        for member in self.cluster.members:
            self.note(f"restart {member.name}")
            member.stop()
            if self.cluster.voters() != [member]:
                self.check()
            member.start()
        self.check()

    def finish(self) -> None:
        """Migrate the remaining members, wait for the new format, and restart each member."""
        remaining = [each for each in self.cluster.members if each.kind != "quorate"]
        for members in [remaining] if self.cluster.version == "3.4" else [[each] for each in remaining]:
            self.migrate(*members)
        self.wait_for_format("3.7.0")
        self.restart_each()
