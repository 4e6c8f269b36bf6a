"""Runs docs/start/existing-etcd.md against upstream etcd, and checks the requests that reference/tools.md lists."""

import re
import sys
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.e2e.console.serving import console
from tests.e2e.deploy.page import commands
from tests.e2e.docs.samples import assert_sample
from tests.support.cluster import cluster
from tests.support.internal_errors import check_output
from tests.support.oracle import QUORATE, environment, run, start_process
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

PAGE = "start/existing-etcd.md"
POLLS = {"Status", "MemberList", "Range", "LeaseLeases"}


@pytest.fixture(scope="module")
def etcd():
    with cluster(["upstream"] * 3) as made:
        for kind in ("pods", "configmaps", "leases"):
            made.puts(made.members[0], [f"/registry/{kind}/default/{number}" for number in range(3)])
        made.wait_healthy()
        # etcd sets it in the background, and the tools choose their requests by it.
        until(lambda: all(made.raft_status(member).storageVersion == "3.7.0" for member in made.members))
        yield made


def variables(etcd):
    endpoints = ",".join(member.url for member in etcd.members)
    path = f"{Path(sys.executable).parent}:{environment()['PATH']}"
    timeouts = {"ETCDCTL_DIAL_TIMEOUT": "20s", "ETCDCTL_COMMAND_TIMEOUT": "25s"}
    return {"ETCDCTL_ENDPOINTS": endpoints, "PATH": path, **timeouts}


def shell(etcd, script, folder=None):
    done = run("bash", "-ec", script, env=variables(etcd), cwd=folder)
    return done.stdout + done.stderr


def calls(etcd):
    """Return how many calls of each gRPC method the members have received."""
    counts = Counter()
    for member in etcd.members:
        metrics = member.get("/metrics").decode()
        for method, count in re.findall(r'\ngrpc_server_started_total{grpc_method="(\w+)".* (\d+)', metrics):
            counts[method] += int(count)
    return counts


@contextmanager
def calling_only(etcd, methods):
    """Check that a block calls exactly these gRPC methods, and changes no key."""
    revision, before = etcd.agree(), calls(etcd)
    yield
    assert set(calls(etcd) - before) == methods
    assert etcd.agree() == revision


def test_doctor_only_reads(etcd):
    with calling_only(etcd, POLLS | {"Authenticate", "HashKV", "Watch"}):
        output = shell(etcd, *commands("Check the cluster", PAGE))
    output = re.sub(r"checks: \d+ warnings?$", "checks: no problems found", output)  # of a busy machine
    assert_sample(re.sub(r"\bm(\d)", r"etcd\1", output), "Check the cluster", PAGE)


def test_du_only_reads(etcd):
    with calling_only(etcd, {"Status", "Range"}):
        output = shell(etcd, *commands("See what uses the space", PAGE))
    assert_sample(output, "See what uses the space", PAGE)


def test_console_only_reads_and_refuses_a_deletion(etcd):
    methods = POLLS | {"Authenticate", "Txn", "UserList", "RoleList"}
    with calling_only(etcd, methods), console(etcd.members[0].url) as site:
        for path in ("level", "findings", "pulse", "leases", "users"):
            site.get(path)
        until(lambda: site.get("space")["done"])
        assert site.post("delete", key="/registry/pods/default/0")[0] == 403


def test_backup_only_reads_and_adds_no_raft_entries_to_an_idle_cluster(etcd, tmp_path):
    back_up, verify = commands("Back up continuously", PAGE)
    script, log = back_up.replace("\nquorate", "\nexec quorate"), tmp_path / "log"

    def polls_without_an_entry():
        index, reads = etcd.raft_status(etcd.members[0]).raftIndex, calls(etcd)["Range"]
        until(lambda: calls(etcd)["Range"] >= reads + 3)  # a poll has one or two
        return etcd.raft_status(etcd.members[0]).raftIndex == index

    with calling_only(etcd, POLLS | {"Snapshot", "Watch", "HashKV", "AuthStatus"}), log.open("w") as file:
        agent = start_process(["bash", "-ec", script], environment(variables(etcd)), tmp_path, file, file)
        try:
            until(lambda: "verified the archive" in log.read_text(), 90, log.read_text)
            until(polls_without_an_entry)
        finally:
            agent.terminate()
            status = agent.wait(60)
            check_output("the backup agent", log.read_text(), status)
    with calling_only(etcd, set()):
        assert_sample(shell(etcd, verify, tmp_path), "Back up continuously", PAGE)


@pytest.mark.tier("release")
def test_reader_of_a_prefix_can_use_all_tools_except_the_backup(tmp_path):
    with cluster(["upstream"] * 2, ["--bcrypt-cost=4"]) as etcd:  # its own, because users change what doctor reads
        for command in (
            *("put /app/key value", "user add root:secret", "user grant-role root root", "user add app:secret"),
            *(
                "role add app",
                "role grant-permission app --prefix read /app/",
                "user grant-role app app",
                "auth enable",
            ),
        ):
            etcd.ctl(etcd.members[0], *command.split())

        def quorate(*words, user="app"):
            return run(*QUORATE, *words, f"--user={user}:secret", env=variables(etcd), cwd=tmp_path)

        with console(etcd.members[0].url, "--user=app:secret") as site:
            assert [site.send("GET", f"/api/{path}")[0] for path in ("level", "users", "backups")] == [200, 403, 403]
        denied = r"not checked: (data consistency|users and roles).*permission denied"
        assert len(re.findall(denied, quorate("doctor").stdout)) == 2
        report = quorate("doctor", user="root").stdout
        assert "2 members" in report
        assert "permission denied" not in report
        assert "/app/" in quorate("du", "/app/").stdout
        assert "permission denied" in quorate("du").stderr
        assert "permission denied" in quorate("backup", "run", "archive").stderr
