"""etcdctl's administration commands, such as lease, member, snapshot and auth, print the same as upstream's."""

import hashlib
import subprocess
from pathlib import Path

import pytest

from tests.compat.etcdctl.comparison import ClientComparison
from tests.support.oracle import upstream_binary

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]
MODES = ("simple", "json", "fields", "table")


@pytest.mark.tier("release")
def test_lease_commands_match_upstream(clients: ClientComparison) -> None:
    for mode in MODES:
        clients.run("lease", "grant", "1000", "-w", mode)
        clients.run("lease", "timetolive", "7777", "-w", mode)
    clients.save("lease", r"lease (\w+) granted", clients.run("lease", "grant", "1000", code=0))
    clients.run("put", "on-lease", "v", "--lease={lease}", code=0)
    for mode in MODES:
        clients.run("lease", "timetolive", "{lease}", "--keys", "-w", mode)
        clients.run("lease", "keep-alive", "{lease}", "--once", "-w", mode)
        clients.run("get", "on-lease", "-w", mode)
    clients.run("lease", "revoke", "{lease}", code=0)
    clients.run("lease", "revoke", "{lease}", code=1)
    clients.run("lease", "keep-alive", "{lease}", "--once", code=2)
    for args in (
        ["grant"],
        ["grant", "abc"],
        ["grant", "99999999999"],
        ["revoke"],
        ["revoke", "zz"],
        ["timetolive"],
        ["timetolive", "0x12"],
        ["keep-alive"],
        ["keep-alive", "7777"],
    ):
        clients.run("lease", *args)


def test_lease_list_matches_upstream(clients: ClientComparison) -> None:
    for setup in clients.setups:
        for line in setup.run(("lease", "list")).stdout.split()[3:]:
            setup.run(("lease", "revoke", line))
    clients.save("one", r"lease (\w+) granted", clients.run("lease", "grant", "1000"))
    for mode in MODES:
        clients.run("lease", "list", "-w", mode)


@pytest.mark.parametrize("mode", MODES)
def test_member_list_matches_upstream(clients: ClientComparison, mode: str) -> None:
    clients.run("member", "list", "-w", mode)


def test_member_add_update_promote_and_remove_match_upstream(clients: ClientComparison) -> None:
    for args in (
        ["add"],
        ["add", "m2"],
        ["add", "m2", "http://127.0.0.1:1"],
        ["add", "m2", "--peer-urls=127.0.0.1:1"],
        ["remove"],
        ["remove", "zz"],
        ["remove", "1234"],
        ["update", "1234"],
        ["update", "1234", "--peer-urls=http://127.0.0.1:1"],
        ["promote", "1234"],
        ["promote"],
    ):
        clients.run("member", *args)
    clients.save("first", r"(?m)^(\w+), started, m1", clients.run("member", "list"))
    for mode in ("simple", "json"):
        peer = f"http://127.0.0.1:{7 + (mode == 'json')}"
        added = clients.run("member", "add", "late", f"--peer-urls={peer}", "--learner", "-w", mode, sort=True)
        pattern = r"Member +(\w+) added" if mode == "simple" else r'"member":\{"ID":(\d+)'
        clients.save("late", pattern, added)
        if mode == "json":
            for setup in clients.setups:
                setup.saved["late"] = f"{int(setup.saved['late']):x}"
        clients.run("member", "list", "-w", mode, sort=True)
        clients.run("member", "update", "{first}", "--peer-urls=PEERURL", "-w", mode, sort=True)
        clients.run("member", "promote", "{late}", "-w", mode)
        clients.run("member", "remove", "{late}", "-w", mode, sort=True)
    clients.run("member", "remove", "{late}", "-w", "fields")


def test_endpoint_status_matches_upstream(clients: ClientComparison) -> None:
    clients.run("endpoint", "status")
    clients.run("endpoint", "status", "--cluster")
    clients.run("endpoint", "status", "-w", "json")
    clients.run("endpoint", "status", "-w", "protobuf", code=4)
    clients.run("endpoint", "status", "--endpoints=127.0.0.1:1", "--command-timeout=300ms", endpoint=False)


@pytest.mark.parametrize("mode", ["fields", "table"])
def test_endpoint_status_as_fields_and_table_matches_upstream(clients: ClientComparison, mode: str) -> None:
    clients.run("endpoint", "status", "-w", mode, code=0)


def test_endpoint_health_and_hashkv_match_upstream(clients: ClientComparison) -> None:
    for mode in ("simple", "json", "fields"):
        clients.run("endpoint", "health", "-w", mode)
        clients.run("endpoint", "health", "--cluster", "-w", mode)
    clients.run("endpoint", "health", "-w", "protobuf")
    clients.run("endpoint", "health", "--endpoints=127.0.0.1:1", "--command-timeout=300ms", endpoint=False)
    clients.run("put", "k", "v")
    # Run both etcdctl programs against the same server. Hashes differ between servers, because they cover random lease
    # IDs.
    for setup in clients.setups[1:]:
        quorate = setup.run(["endpoint", "hashkv"]).stdout
        words = [upstream_binary("etcdctl"), "endpoint", "hashkv", f"--endpoints={setup.member.endpoint}"]
        upstream = subprocess.run(words, capture_output=True, text=True, check=True).stdout
        assert upstream == quorate
    clients.run("endpoint", "hashkv", "--rev=99999", code=1)


def test_alarm_and_defrag_match_upstream(clients: ClientComparison) -> None:
    clients.run("alarm", "list")
    clients.run("alarm", "list", "-w", "json")
    clients.run("alarm", "list", "x")
    clients.run("alarm", "disarm")
    clients.run("alarm", "disarm", "-w", "json")
    clients.run("defrag")
    clients.run("defrag", "--cluster")


def test_snapshot_save_matches_upstream_and_writes_valid_file(clients: ClientComparison) -> None:
    clients.run("put", "k", "v" * 100_000)
    clients.run("snapshot", "save", "snap.db", code=0)
    path = Path(clients.quorate_on_upstream.member.owned) / "snap.db"
    data = path.read_bytes()
    assert hashlib.sha256(data[:-32]).digest() == data[-32:]
    assert path.stat().st_mode & 0o777 == 0o600
    status = subprocess.run([upstream_binary("etcdutl"), "snapshot", "status", path], capture_output=True, check=False)
    assert status.returncode == 0
    clients.run("snapshot", "save", "none/snap.db", code=5)
    clients.run("snapshot", "save", "--endpoints=a:1,b:2", "snap.db", endpoint=False, code=5)
    assert clients.quorate_on_upstream.run(("snapshot", "save")).code == 128


def test_move_leader_errors_match_upstream(clients: ClientComparison) -> None:
    clients.run("move-leader")
    clients.run("move-leader", "zz")
    clients.run("move-leader", "1234")


@pytest.mark.tier("release")
def test_user_and_role_commands_match_upstream(clients: ClientComparison) -> None:
    for mode in MODES:
        out = ["-w", mode]
        for args in (
            ["auth", "status"],
            ["role", "add", "r1"],
            ["role", "add", "r1"],
            ["role", "grant-permission", "r1", "read", "foo"],
            ["role", "grant-permission", "r1", "readwrite", "pfx", "--prefix"],
            ["role", "grant-permission", "r1", "write", "a", "z"],
            ["role", "grant-permission", "r1", "read", "k", "--from-key"],
            ["role", "grant-permission", "r1", "read", "", "--prefix"],
            ["role", "get", "r1"],
            ["role", "list"],
            ["role", "revoke-permission", "r1", "foo"],
            ["role", "revoke-permission", "r1", "a", "z"],
            ["role", "revoke-permission", "r1", "k", "--from-key"],
            ["role", "revoke-permission", "r1", "none"],
            ["user", "add", "u1:pw"],
            ["user", "add", "u2", "--no-password"],
            ["user", "add", "u3", "--new-user-password=x"],
            ["user", "grant-role", "u1", "r1"],
            ["user", "grant-role", "u1", "none"],
            ["user", "get", "u1"],
            ["user", "get", "u1", "--detail"],
            ["user", "list"],
            ["user", "revoke-role", "u1", "r1"],
            ["user", "delete", "u1"],
            ["user", "delete", "u2"],
            ["user", "delete", "u3"],
            ["user", "delete", "u1"],
            ["role", "delete", "r1"],
            ["role", "delete", "r1"],
        ):
            clients.run(*args, *out)


def test_user_and_role_argument_errors_match_upstream(clients: ClientComparison) -> None:
    for words in (
        "role add", "role delete", "role get", "role list x", "role grant-permission r1 read",
        "role grant-permission r1 bogus k", "role grant-permission r1 read k e --prefix",
        "role grant-permission r1 read k --prefix --from-key", "role revoke-permission r1", "user add", "user add :pw",
        "user delete", "user get", "user list x", "user grant-role u", "user revoke-role u", "user passwd",
        "auth enable x", "auth disable x", "role get none", "user get none",
    ):  # fmt: skip
        clients.run(*words.split(), stdin="")


def test_passwords_are_read_from_stdin_as_upstream_does(clients: ClientComparison) -> None:
    clients.run("user", "add", "p1", "--interactive=false", stdin="secret more\n", code=0)
    clients.run("user", "passwd", "p1", "--interactive=false", stdin="other\n", code=0)
    clients.run("user", "add", "empty-stdin", "--interactive=false", stdin="", code=0)
    clients.run("user", "add", "p2", stdin="one\none\n")
    clients.run("user", "add", "p3", stdin="one\ntwo\n", code=128)
    clients.run("user", "delete", "p1")
    clients.run("user", "delete", "p2")
    clients.run("user", "delete", "empty-stdin")


@pytest.mark.parametrize("command", ["user add a:\udcff", "user get \udcff", "role add \udcff"])
def test_invalid_utf8_in_a_name_or_password_gets_upstreams_error(clients, command):
    expected, found = (setup.run(command.split()) for setup in (clients.upstream, clients.quorate))
    assert "invalid UTF-8" in expected.stderr
    assert (found.code, found.stderr.splitlines()) == (expected.code, expected.stderr.splitlines()[-1:])


@pytest.mark.tier("release")
def test_commands_with_auth_enabled_match_upstream(clients: ClientComparison) -> None:
    clients.run("auth", "enable", code=1)
    clients.run("user", "add", "root:pw", code=0)
    clients.run("--user=root:pw", "get", "k")
    clients.run("auth", "enable", code=0)
    try:
        clients.run("get", "k", code=1)
        clients.run("--user=root:bad", "get", "k", code=2)
        clients.run("--user=root:pw", "get", "k", code=0)
        clients.run("--user=root", "--password=pw", "put", "k", "v", code=0)
        clients.run("get", "k", env={"ETCDCTL_USER": "root:pw"}, code=0)
        clients.run("--user=root", "user", "list", stdin="pw\n", code=0)
        clients.run("--user=root:pw", "user", "add", "u:pw", code=0)
        clients.run("--user=u:pw", "get", "k", code=1)
        clients.run("--user=u:pw", "endpoint", "health")
        clients.run("--user=u:bad", "endpoint", "health", "-w", "json", code=1)
        clients.run("--user=u:bad", "endpoint", "status", code=2)
        clients.run("--user=u:pw", "txn", stdin="\nget k\n\n\n", code=1)
        clients.run("--user=root:pw", "member", "list")
    finally:
        clients.run("--user=root:pw", "auth", "disable", code=0)
    clients.run("auth", "status")
