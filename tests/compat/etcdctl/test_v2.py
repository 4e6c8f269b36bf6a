"""ETCDCTL_API=2, compared with etcdctl 3.5, the last version that supports it.

Upstream's etcdctl runs against an upstream server with the v2 API enabled. Quorate's etcdctl uses v3 calls, and runs
against both that server and Quorate.
"""

import re
from collections.abc import Iterator

import pytest

from quorate.cli.etcdctl.main import has_v2_flags
from tests.compat.etcdctl.comparison import ClientComparison, Setup
from tests.compat.etcdctl.output import Outcome
from tests.support.oracle import Member
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]
V2 = {"ETCDCTL_API": "2"}


@pytest.fixture(scope="module")
def v2_clients() -> Iterator[ClientComparison]:
    comparison = ClientComparison(["--enable-v2"], version="3.5")
    try:
        yield comparison.start()
    finally:
        comparison.close()


def normalized(setup: Setup, outcome: Outcome) -> Outcome:
    """Return the outcome with IDs, versions and the endpoint masked, and with the members sorted by name."""
    out = setup.normalize(outcome.stdout).replace("VERSION", "3.5.1").replace("3.7.4", "3.5.1")
    out = re.sub(r'"(m2=[^,"]*),(m1=[^,"]*)"', r'"\2,\1"', out)
    return Outcome(out, setup.normalize(outcome.stderr), outcome.code)


def compare(
    v2_clients: ClientComparison, *args: str, code: int | None = None, env: dict[str, str] | None = None
) -> list[Outcome]:
    """Run a v2 command in every setup, and compare stdout, stderr and exit code."""
    given = [] if env else ["--endpoints=http://ENDPOINT"]
    found = v2_clients.outcomes(*given, *args, env={**V2, **(env or {})}, endpoint=False)
    views = [normalized(setup, outcome) for setup, outcome in zip(v2_clients.setups, found, strict=True)]
    assert views[1] == views[0], (args, "upstream server")
    assert views[2] == views[0], (args, "Quorate server")
    if code is not None:
        assert found[0].code == code, found[0]
    return found


def test_cluster_health_and_member_list_match_etcdctl_3_5(v2_clients: ClientComparison) -> None:
    compare(v2_clients, "cluster-health", code=0)
    compare(v2_clients, "cluster-health", "ignored", code=0)
    compare(v2_clients, "member", "list", code=0)
    compare(v2_clients, "--no-sync", "-o", "json", "--timeout=1s", "--total-timeout", "3s", "member", "list", code=0)
    compare(v2_clients, "cluster-health", env={"ETCDCTL_ENDPOINTS": "http://ENDPOINT"}, code=0)
    compare(v2_clients, "cluster-health", env={"ETCDCTL_ENDPOINT": "http://ENDPOINT"}, code=0)
    compare(v2_clients, "member", "list", env={"ETCDCTL_PEERS": "http://ENDPOINT"}, code=0)
    for form in (["-endpoints=http://ENDPOINT"], ["--peers", "http://ENDPOINT"], ["-C", "http://ENDPOINT"]):
        compare(v2_clients, *form, "member", "list", env={"ETCDCTL_FORM": "1"}, code=0)
    compare(v2_clients, "--endpoint=http://ENDPOINT", "member", "list", env={"ETCDCTL_FORM": "1"}, code=0)


@pytest.mark.tier("release")
def test_member_add_update_and_remove_match_etcdctl_3_5() -> None:
    """The successful `member add` comes last, because the new member never starts and the cluster loses quorum."""
    v2_clients = ClientComparison(["--enable-v2"], lambda kind, flags: Member(kind, flags=flags), version="3.5")
    try:
        compare_member_changes(v2_clients.start())
    finally:
        v2_clients.close()


def compare_member_changes(v2_clients: ClientComparison) -> None:
    (first,) = {len(re.findall(r"^(\w+): name=m1", each.stdout)) for each in compare(v2_clients, "member", "list")}
    assert first == 1
    v2_clients.save("m1", r"^(\w+): name=m1", compare(v2_clients, "member", "list"))
    for args in (
        ["add"],
        ["add", "m2"],
        ["add", "m2", "127.0.0.1:1"],
        ["add", "m2", "http://127.0.0.1"],
        ["add", "m2", ""],
        ["add", "m2", "ftp://a:1"],
        ["add", "m2", "http://127.0.0.1:1/path"],
        ["add", "m2", "PEERURL"],
        ["list", "x"],
        ["update"],
        ["update", "zz", "http://127.0.0.1:1"],
        ["update", "1234", "http://127.0.0.1:1"],
        ["update", "{m1}", "x"],
        ["remove"],
        ["remove", "zz"],
        ["remove", "1234"],
        ["remove", "m1"],
    ):
        compare(v2_clients, "member", *args, code=1)
    compare(v2_clients, "member", "update", "{m1}", "PEERURL", code=0)
    peer = f"http://127.0.0.1:{free_port()}"
    v2_clients.save("m2", r"with ID (\w+) to", compare(v2_clients, "member", "add", "m2", peer, code=0))


@pytest.mark.tier("release")
def test_v2_commands_add_monitor_and_remove_quorate_member() -> None:
    second = Member("quorate", name="m3")
    plain = Member("quorate", name="m1", flags=["--strict-reconfig-check=false"])
    plain.start()
    setup = Setup("quorate", plain)

    def run(*args: str) -> Outcome:
        # A busy machine can exceed the default timeout of 2 s, which is not what this test is about.
        return setup.run(["--endpoints=http://ENDPOINT", "--timeout=20s", *args], env=V2, endpoint=False)

    try:
        added = run("member", "add", "m3", second.peer_url)
        assert added.code == 0, added
        found = dict(re.findall(r'^ETCD_(\w+)="(.*)"$', added.stdout, re.MULTILINE))
        assert found["NAME"] == "m3"
        number = re.findall(r"with ID (\w+)", added.stdout)[0]
        listed = run("member", "list")
        assert f"{number}[unstarted]: peerURLs={second.peer_url}\n" in listed.stdout
        second.initial_cluster = found["INITIAL_CLUSTER"]
        second.initial_cluster_state = found["INITIAL_CLUSTER_STATE"]
        second.start()
        health = run("cluster-health")
        assert (health.code, health.stdout.count("is healthy: got healthy result from http://")) == (0, 2)
        assert health.stdout.endswith("\ncluster is healthy\n")
        second.stop()
        health = run("cluster-health")
        gone = f'failed to check the health of member {number} on {second.url}: Get "{second.url}/health": '
        assert f"{gone}dial tcp {second.endpoint}: connect: connection refused\n" in health.stdout
        assert f"member {number} is unreachable: [{second.url}] are all unreachable\n" in health.stdout
        assert health.code == 5
        second.start()
        until(
            lambda: run("cluster-health").code == 0
        )  # Removing a member needs quorum, so both members must be healthy.
        removed = run("member", "remove", number)
        assert (removed.stdout, removed.code) == (f"Removed member {number} from cluster\n", 0), removed
    finally:
        second.close()
        plain.close()


def test_unreachable_endpoint_errors_match_etcdctl_3_5(v2_clients: ClientComparison) -> None:
    dead = [f"http://127.0.0.1:{free_port()}" for _ in range(2)]
    for args, code in (
        ("cluster-health", 4),
        ("member list", 2),
        ("member add a http://a:1", 2),
        ("member remove 1", 2),
    ):
        found = compare(v2_clients, f"--endpoints={dead[0]}", *args.split(), env={"ETCDCTL_FORM": "1"}, code=code)
        assert "connection refused" in found[1].stderr
    # Upstream's etcdctl tries the endpoints in random order, so the ports are masked.
    upstream, *quorate = v2_clients.outcomes(f"--endpoints={','.join(dead)}", "cluster-health", env=V2, endpoint=False)
    wanted = re.sub(r":\d+: connect", ":PORT: connect", upstream.stderr)
    assert [re.sub(r":\d+: connect", ":PORT: connect", each.stderr) for each in quorate] == [wanted, wanted]
    found = v2_clients.outcomes(f"--endpoints={dead[0]},http://ENDPOINT", "cluster-health", env=V2, endpoint=False)
    assert len({each.code for each in found[:2]}) == 1


@pytest.mark.tier("release")
def test_help_and_usage_errors_match_etcdctl_3_5(v2_clients: ClientComparison) -> None:
    for words in (
        "--version", "-v", "", "-h", "help", "help cluster-health", "member", "member -h", "member list -h",
        "member add --help", "cluster-health -h", "foo", "member foo", "--nope member list", "member list --nope",
        "cluster-health --ca-file x", "-u", "member --nope list", "--timeout=x member list",
        "--ca-file x cluster-health", "--ca-file x member list", "--cert-file x cluster-health",
    ):  # fmt: skip
        found = v2_clients.outcomes(*words.split(), env=V2, endpoint=False)
        views = [normalized(setup, outcome) for setup, outcome in zip(v2_clients.setups, found, strict=True)]
        assert views[1] == views[0], words
        assert views[2] == views[0], words


@pytest.mark.parametrize(
    ("words", "instead"),
    [
        ("get /a", "ETCDCTL_API=3 etcdctl get --print-value-only /a"),
        ("set /a b", "ETCDCTL_API=3 etcdctl put /a b"),
        ("ls /", "ETCDCTL_API=3 etcdctl get --prefix --keys-only /"),
        ("rm /a", "ETCDCTL_API=3 etcdctl del /a"),
        ("watch /a", "ETCDCTL_API=3 etcdctl watch /a"),
        ("mkdir /d", "keys that contain slashes (v3 has no directories)"),
        ("backup --data-dir d --backup-dir b", "etcdutl backup --data-dir d --backup-dir b"),
        ("user list", "ETCDCTL_API=3 etcdctl user list"),
    ],
)
def test_v2_store_commands_fail_and_suggest_v3_replacement(
    v2_clients: ClientComparison, words: str, instead: str
) -> None:
    found = v2_clients.quorate.run(["--endpoints=http://ENDPOINT", *words.split()], env=V2, endpoint=False)
    assert (found.stdout, found.stderr) == ("", f"Error:  the v2 store is not served; use instead: {instead}\n")
    assert found.code == 4


def test_etcdctl_api_values_other_than_2_match_etcdctl_3_5(v2_clients: ClientComparison) -> None:
    for version, code in (("4", 1), ("x", 1), ("", 0), ("3", 0)):
        found = v2_clients.outcomes("version", env={"ETCDCTL_API": version}, endpoint=False)
        assert [(each.code, each.stderr) for each in found[1:]] == 2 * [(found[0].code, found[0].stderr)]
        assert found[0].code == code


@pytest.mark.parametrize(
    ("line", "v2"),
    [
        ("--ca-file a member list", True),
        ("member list -cert-file=a", True),
        ("--key-file a cluster-health", True),
        ("get --prefix a", False),
        ("lock a -- run --ca-file b", False),
        ("put a --cert=b", False),
    ],
)
def test_flags_that_exist_only_in_v2_are_detected(line: str, v2: bool) -> None:
    assert has_v2_flags(line.split()) is v2
