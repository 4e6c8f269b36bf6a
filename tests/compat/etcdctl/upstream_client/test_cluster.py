"""Upstream's etcdctl prints the same for Quorate and etcd: leases, locks, members, maintenance and make-mirror."""

import json
import re
import subprocess
import time

import pytest

from tests.compat.etcdctl.comparison import (
    LIMIT_S,
    ServerComparison,
    wait_for_queue_length,
)
from tests.compat.members import running_single
from tests.support.oracle import Member, upstream_binary
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture(autouse=True)
def no_leases(servers: ServerComparison) -> None:
    """Revoke the leases of earlier tests. A lock whose command failed may leave its lease behind."""
    for setup in servers.setups:
        # Skip the three words of the heading "found N leases".
        for lease in setup.member.etcdctl("lease", "list").stdout.split()[3:]:
            setup.member.etcdctl("lease", "revoke", lease)


def test_lease_commands_print_the_same_for_both_servers(servers: ServerComparison) -> None:
    outcomes = servers.run("lease", "grant", "6000", code=0)
    servers.save("lease", r"lease (\w+) granted", outcomes)
    servers.run("put", "leased", "v", "--lease={lease}")
    servers.run("put", "leased2", "v", "--lease={lease}")
    servers.run("get", "leased", "-w", "fields")
    for mode in ("simple", "json"):
        outcomes = servers.outcomes("lease", "timetolive", "{lease}", "-w", mode)
        for outcome in outcomes:
            assert "59" in outcome.stdout, outcome
        outcomes = servers.outcomes("lease", "timetolive", "{lease}", "--keys", "-w", mode)
        for outcome in outcomes:
            assert "leased2" in outcome.stdout or "bGVhc2VkMg==" in outcome.stdout
    servers.run("lease", "list", code=0)
    servers.run("lease", "list", "-w", "json")
    servers.run("lease", "keep-alive", "{lease}", "--once", code=0)
    servers.run("lease", "keep-alive", "1234", "--once")
    servers.run("lease", "revoke", "{lease}", code=0)
    servers.run("lease", "revoke", "{lease}", code=1)
    servers.run("get", "leased")
    servers.run("lease", "timetolive", "{lease}")
    servers.run("lease", "timetolive", "{lease}", "-w", "json")
    servers.run("lease", "keep-alive", "{lease}")
    servers.run("lease", "grant", "9000000001", code=1)
    servers.save("shortest", r"lease (\w+) granted", servers.run("lease", "grant", "0"))
    # The results of this revoke are not compared, because the short lease may already have expired.
    servers.outcomes("lease", "revoke", "{shortest}")
    servers.run("lease", "grant", "abc")
    servers.run("lease", "revoke", "zzz")
    servers.run("lease", "list")


def test_lease_keep_alive_prints_each_renewal(servers: ServerComparison) -> None:
    outcomes = servers.run("lease", "grant", "3")
    servers.save("short", r"lease (\w+) granted", outcomes)
    jobs = servers.background("lease", "keep-alive", "{short}")
    servers.finish(jobs, 2)


@pytest.mark.tier("release")
def test_expired_lease_deletes_its_key(servers: ServerComparison) -> None:
    outcomes = servers.run("lease", "grant", "4")
    servers.save("dying", r"lease (\w+) granted", outcomes)
    servers.run("put", "short lived", "v", "--lease={dying}", code=0)
    for setup in servers.setups:
        _wait_for(setup.member, "short lived", None)
    servers.run("lease", "timetolive", "{dying}")


def test_released_lock_passes_to_waiter(servers: ServerComparison) -> None:
    servers.run("lock", "mutex", "echo", "inside", code=0)
    jobs = servers.background("lock", "mutex")
    for job in jobs:
        job.wait_lines(1)
    waiting = servers.background("lock", "mutex", "--ttl=10")
    wait_for_queue_length(servers, "mutex", 2)
    servers.finish(jobs, 1)
    servers.finish(waiting, 1)
    servers.run("get", "mutex", "--prefix", "--count-only", "-w", "fields")
    servers.run("lock")


def test_election_passes_leadership_to_next_candidate(servers: ServerComparison) -> None:
    jobs = servers.background("elect", "office", "first")
    for job in jobs:
        job.wait_lines(2)
    seen = servers.background("elect", "office", "--listen")
    for job in seen:
        job.wait_lines(2)
    rivals = servers.background("elect", "office", "second")
    wait_for_queue_length(servers, "office", 2)
    servers.finish(jobs, 2)
    for job in seen:
        job.wait_lines(4)
    servers.finish(rivals, 2)
    servers.finish(seen, 4)
    servers.run("elect")


@pytest.mark.tier("release")
def test_member_and_endpoint_commands_print_the_same_for_both_servers(servers: ServerComparison) -> None:
    for mode in ("simple", "table", "json", "fields"):
        servers.run("member", "list", "-w", mode, code=0)
    servers.run("member", "list", "--hex", "-w", "json")
    servers.run("endpoint", "health", code=0)
    servers.run("endpoint", "health", "--cluster")
    servers.run("endpoint", "health", "-w", "json")
    for mode in ("simple", "table"):
        upstream, quorate = servers.outcomes("endpoint", "status", "-w", mode)
        for setup, outcome in zip(servers.setups, (upstream, quorate), strict=True):
            outcome.stdout = re.sub(r"[\d.]+ [kM]?B|\b\d+\b|[-+ ]", "#", setup.normalize(outcome.stdout))
            # Column widths depend on the length of the random member ID.
            outcome.stdout = re.sub(r"([#─])\1+", r"\1", outcome.stdout)
        assert quorate == upstream
    servers.run("endpoint", "status", "-w", "json")
    servers.run("endpoint", "status", "-w", "fields")
    servers.run("member", "remove", "1234", code=1)
    servers.run("member", "remove", "xyz")
    servers.run("member", "promote", "1234", code=1)
    servers.run("member", "update", "1234", "--peer-urls=http://127.0.0.1:1", code=1)
    servers.run("member", "add", "m2", "--peer-urls=http://127.0.0.1:1/path")
    servers.run("member", "add", "m2", "--peer-urls=notaurl")
    servers.run("move-leader", "1234")


def test_defrag_alarm_and_snapshot_print_the_same_for_both_servers(servers: ServerComparison) -> None:
    servers.run("put", "some", "thing")
    servers.run("defrag", code=0)
    servers.run("get", "some")
    servers.run("alarm", "list", code=0)
    servers.run("alarm", "disarm", code=0)
    servers.run("auth", "status")
    servers.run("snapshot", "save", "backup.db", code=0)
    facts = []
    for setup in servers.setups:
        run = subprocess.run(
            [upstream_binary("etcdutl"), "snapshot", "status", f"{setup.member.owned}/backup.db", "-w", "json"],
            capture_output=True,
            text=True,
            check=True,
        )
        status = json.loads(run.stdout)
        facts.append(status.keys())
        outcome = setup.member.etcdctl("get", "some", "-w", "json")
        assert status["revision"] == json.loads(outcome.stdout)["header"]["revision"]
    assert facts[0] == facts[1]
    servers.run("snapshot", "save", "/nonexistent/dir/backup.db")


@pytest.mark.tier("release")
def test_nospace_alarm_blocks_writes_until_disarmed() -> None:
    servers = ServerComparison.with_flags("--quota-backend-bytes=1000000")
    try:
        servers.start()
        for setup in servers.setups:
            # The number of puts that fit in the quota depends on when the backend commits.
            for number in range(10):
                if setup.member.etcdctl("put", f"big{number}", stdin="x" * 300_000).returncode != 0:
                    break
                time.sleep(0.3)
        servers.run("put", "one more", stdin="x" * 300_000, code=1)
        servers.run("put", "small", "x", code=1)
        servers.run("alarm", "list", code=0)
        servers.run("get", "big0", "--keys-only")
        servers.run("lease", "grant", "60", code=1)
        for setup in servers.setups:
            assert setup.member.etcdctl("del", "big", "--prefix").returncode == 0
        servers.run("endpoint", "health")
        servers.run("get", "big", "--prefix")
        for setup in servers.setups:
            revision = json.loads(setup.member.etcdctl("get", "x", "-w", "json").stdout)["header"]["revision"]
            assert setup.member.etcdctl("compaction", str(revision), "--physical").returncode == 0
        servers.run("defrag", code=0)
        servers.run("alarm", "disarm", code=0)
        servers.run("alarm", "list", code=0)
        servers.run("put", "small", "x", code=0)
    finally:
        servers.close()


def test_make_mirror_copies_puts_and_deletes(servers: ServerComparison) -> None:
    for key in ("m/1", "m/2", "other"):
        servers.run("put", key, "before")
    for setup in servers.setups:
        kind = setup.member.kind
        with running_single(kind) as target:
            mirror = subprocess.Popen(
                [upstream_binary("etcdctl"), f"--endpoints={setup.member.endpoint}", "make-mirror", "--prefix=m/"]
                + ["--dest-prefix=copy/", target.endpoint],
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
            )
            try:
                _wait_for(target, "copy/2", "before")
                setup.member.etcdctl("put", "m/3", "after")
                _wait_for(target, "copy/3", "after")
                setup.member.etcdctl("del", "m/1")
                _wait_for(target, "copy/1", None)
            finally:
                mirror.kill()
                mirror.wait()


def test_make_mirror_strips_prefix_and_rejects_invalid_arguments(servers: ServerComparison) -> None:
    servers.run("put", "mm/1", "before")
    for setup in servers.setups:
        with running_single(setup.member.kind) as target:
            words = [upstream_binary("etcdctl"), f"--endpoints={setup.member.endpoint}", "make-mirror", "--prefix=mm/"]
            mirror = subprocess.Popen([*words, "--no-dest-prefix", target.endpoint], stdout=subprocess.DEVNULL)
            try:
                _wait_for(target, "1", "before")
                setup.member.etcdctl("txn", stdin="\nput mm/2 both\nput mm/3 too\n\n\n")
                _wait_for(target, "2", "both")
                _wait_for(target, "3", "too")
            finally:
                mirror.kill()
                mirror.wait()
    servers.run("make-mirror")
    servers.run("make-mirror", "--no-dest-prefix", "--dest-prefix=x", "127.0.0.1:1")


def test_unreachable_endpoint_and_cluster_flag_print_the_same_for_both_servers(servers: ServerComparison) -> None:
    for words in (["endpoint", "health"], ["member", "list"], ["get", "a"], ["lease", "grant", "5"]):
        servers.run("--endpoints=127.0.0.1:1", "--command-timeout=1s", "--dial-timeout=1s", *words)
    servers.run("endpoint", "status", "--cluster", "-w", "json")
    servers.run("defrag", "--cluster")


def test_lock_with_failing_command_prints_the_same_for_both_servers(servers: ServerComparison) -> None:
    servers.run("lock", "ending", "false")
    servers.run("lock", "ending", "sh", "-c", "exit 7")
    servers.run("lock", "ending", "no such command")
    servers.run("lock", "ending", "sh", "-c", "echo $ETCD_LOCK_KEY | cut -c1-7; echo $ETCD_LOCK_REV | grep -c .")
    servers.run("get", "ending", "--prefix")


def _wait_for(member: Member, key: str, value: str | None) -> None:
    wanted = "" if value is None else f"{value}\n"
    until(lambda: member.etcdctl("get", key, "--print-value-only").stdout == wanted, LIMIT_S)
