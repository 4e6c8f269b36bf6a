"""Quorate in clusters with upstream etcd 3.6 and 3.7: upgrade, downgrade, and the versions that members report."""

from __future__ import annotations

import json
import signal
import subprocess
import threading
from typing import Any

import pytest

from tests.e2e.cluster.harness import Cluster, cluster, peer_get
from tests.support.oracle import Member, upstream_release
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.oracle]


def versions(member: Member) -> dict[str, str]:
    found: dict[str, str] = json.loads(peer_get(member, "/version")[2])
    return found


def agreed(made: Cluster, version: str) -> None:
    """Wait until every member tells this version of the cluster and of its own database."""
    wanted = {version}
    until(lambda: {versions(member)["etcdcluster"] for member in made.members} == wanted, 30)
    until(lambda: {versions(member)["storage"] for member in made.members} == wanted, 30)


def change(member: Member, kind: str) -> None:
    """Start another program on a member's directory."""
    assert member.stop() in (0, -signal.SIGTERM), member.log_tail()
    member.kind = kind
    member.start()


class Writer:
    """Puts keys one after another through whichever member answers, until the end of a with block."""

    def __init__(self, made: Cluster) -> None:
        self.made = made
        self.acknowledged: list[str] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def _run(self) -> None:
        number = 0
        while not self._stopped.wait(0.01):
            number += 1
            for member in self.made.running():
                try:
                    self.made.puts(member, [f"load{number}"])
                except Exception:  # a member that is being changed; the next one answers
                    continue
                self.acknowledged.append(f"load{number}")
                break

    def __enter__(self) -> Writer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()


def nothing_lost(made: Cluster, writer: Writer) -> None:
    made.agree()
    assert len(writer.acknowledged) > 20
    kept = set(made.ctl(made.members[0], "get", "load", "--prefix", "--keys-only").split())
    assert kept >= set(writer.acknowledged)


def ask(member: Member, *words: str) -> str:
    """Ask with the etcdctl of 3.7; return what it says, on stdout or else on stderr."""
    command = [upstream_release("3.7", "etcdctl"), f"--endpoints={member.endpoint}", *words]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stdout or done.stderr.splitlines()[-1]


def status(member: Member) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(ask(member, "endpoint", "status", "-w", "json"))[0]["Status"]
    return found


def test_an_upgrade_from_3_6_and_a_downgrade_back_under_load() -> None:
    with cluster(["3.6"] * 3, ["--snapshot-count=100"]) as made:
        with Writer(made) as writer:
            agreed(made, "3.6.0")
            for member in made.members:
                assert versions(member)["etcdcluster"] == "3.6.0"
                change(member, "quorate")
            agreed(made, "3.7.0")
            told = status(made.members[0])
            assert (told["version"], told["storageVersion"]) == ("3.7.4", "3.7.0")
            assert (
                ask(made.members[1], "downgrade", "enable", "3.6") == "Downgrade enable success, cluster version 3.7\n"
            )
            agreed(made, "3.6.0")
            for member in made.members:
                change(member, "3.6")
            until(lambda: any("the cluster has been downgraded" in each.log_tail(1 << 24) for each in made.members), 30)
        nothing_lost(made, writer)


def test_members_of_ours_and_of_3_7_change_places_under_load() -> None:
    with cluster(["3.7", "quorate", "3.7"], ["--snapshot-count=100"]) as made:
        with Writer(made) as writer:
            agreed(made, "3.7.0")
            for member in made.members:
                change(member, "quorate" if member.kind == "3.7" else "3.7")
            for member in made.members:
                if made.leader() is not member:
                    made.ctl(made.leader(), "move-leader", made.id_of(member))
                assert made.leader() is member
                made.ctl(member, "put", f"led by {member.name}", "x")
        nothing_lost(made, writer)
        agreed(made, "3.7.0")


@pytest.mark.parametrize("leading", ["quorate", "3.7"])
def test_a_downgrade_is_asked_for_and_cancelled(leading: str) -> None:
    with cluster(["quorate", "3.7", leading]) as made:
        agreed(made, "3.7.0")
        leader = made.members[2]
        if made.leader() is not leader:
            made.ctl(made.leader(), "move-leader", made.id_of(leader))
        refused = "Error: etcdserver: invalid downgrade target version"
        for member in made.members[:2]:
            assert ask(member, "downgrade", "validate", "3.6") == "Downgrade validate success, cluster version 3.7\n"
            for target in ("3.5", "3.7", "3.8"):
                assert ask(member, "downgrade", "validate", target) == refused
            assert ask(member, "downgrade", "cancel") == "Downgrade cancel success, cluster version 3.7\n"
            assert ask(member, "downgrade", "enable", "3.6") == "Downgrade enable success, cluster version 3.7\n"
            agreed(made, "3.6.0")
            assert ask(member, "downgrade", "enable", "3.6") == refused
            assert status(member)["downgradeInfo"] == {"enabled": True, "targetVersion": "3.6.0"}
            assert ask(member, "downgrade", "cancel") == "Downgrade cancel success, cluster version 3.6\n"
            agreed(made, "3.7.0")
        made.agree()


def test_a_member_of_3_6_does_not_join_at_3_7_and_ours_joins_at_3_6() -> None:
    with cluster(["quorate"]) as made:
        agreed(made, "3.7.0")
        with pytest.raises(RuntimeError, match="incompatible with current running cluster"):
            made.join("3.6")
    with cluster(["3.6"]) as made:
        agreed(made, "3.6.0")
        quorate = made.join("quorate")
        made.agree()
        agreed(made, "3.6.0")
        assert versions(quorate)["etcdserver"] == "3.7.4"
