"""Upstream's etcdctl prints the same for Quorate and etcd: put, get, del, txn, watch and compaction."""

import itertools

import pytest

from quorate.client import BlockingClient
from tests.compat.etcdctl.comparison import (
    ServerComparison,
    wait_watchers,
)

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

KEYS = ("a", "a1", "a2", "b", "b/x", "c")


@pytest.fixture(autouse=True)
def no_watchers(servers: ServerComparison) -> None:
    """Wait until the watchers of earlier tests are gone."""
    wait_watchers(servers.setups, 0)


def fill(client: BlockingClient) -> None:
    """Write a history with updates and a deletion."""
    for key in KEYS:
        client.put(key, f"value of {key}")
    client.put("a1", "second")
    client.put("a1", "third")
    client.put("gone", "x")
    client.delete("gone")


def test_put_prints_the_same_for_both_servers(servers: ServerComparison) -> None:
    servers.run("put", "foo", "bar", code=0)
    servers.run("put", "foo", "bar2", "--prev-kv", code=0)
    servers.run("put", "fresh", "v", "--prev-kv")
    servers.run("put", "foo", "--ignore-value")
    servers.run("put", "foo", "newer", "--ignore-lease")
    servers.run("put", "absent", "--ignore-value", code=1)
    servers.run("put", "absent", "v", "--ignore-lease", code=1)
    servers.run("put", "foo", "bar", "--lease=12345", code=1)
    servers.run("put", "", "empty key", code=1)
    servers.run("put", "empty value", "")
    servers.run("put", "--", "-dash", "-value")
    servers.run("put", "from stdin", stdin="the value\nwith two lines\n")
    servers.run("put", "unicode ☃", "ünïcode")
    for mode in ("json", "fields", "table"):
        servers.run("put", "foo", "again", "--prev-kv", "-w", mode)


def test_request_size_limit_is_the_same_for_both_servers(servers: ServerComparison) -> None:
    big = "v" * 1_600_000
    servers.run("put", "big", stdin=big, code=1)
    servers.run("put", "big", stdin="v" * 2_200_000, code=1)
    servers.run("put", "nearly", stdin="v" * 1_500_000, code=0)
    servers.run("get", "nearly", "--print-value-only")
    servers.run("del", "nearly")


@pytest.mark.tier("release")
def test_get_prints_the_same_for_both_servers(servers: ServerComparison) -> None:
    servers.prepare(fill)
    for args in (
        ["a"],
        ["none"],
        ["a", "b"],
        ["a", "--prefix"],
        ["b", "--from-key"],
        ["", "--prefix"],
        ["", "--from-key"],
        ["a", "--prefix", "--limit=2"],
        ["a", "c", "--keys-only"],
        ["a", "c", "--count-only"],
        ["a", "c", "--count-only", "--limit=1"],
        ["a", "--prefix", "--print-value-only"],
        ["c", "a"],
        ["a", "a"],
        ["a", "--consistency=s"],
        ["a", "--consistency=l"],
        ["a", "--consistency=x"],
        ["a", "--rev=3"],
        ["a1", "--rev=1"],
        ["a1", "--rev=0"],
        ["a1", "--rev=-1"],
        ["gone"],
        ["a1", "--rev=999999"],
        ["a", "--prefix", "--keys-only", "--limit=1", "--order=DESCEND", "--sort-by=VALUE"],
        ["a", "--prefix", "--rev=5", "--consistency=s", "--print-value-only"],
        ["a", "--prefix", "--count-only", "--rev=4"],
    ):
        for mode in ("simple", "json", "fields"):
            servers.run("get", *args, "-w", mode)
        servers.run("get", *args, "--hex")


def test_hashkv_is_the_same_for_both_servers(servers: ServerComparison) -> None:
    servers.prepare(fill)
    for mode in ("simple", "json", "fields", "table"):
        servers.run("endpoint", "hashkv", "-w", mode, code=0)
    for rev in ("1", "3", "999999", "-1", "x"):
        servers.run("endpoint", "hashkv", f"--rev={rev}")


@pytest.mark.parametrize("order", ["ASCEND", "DESCEND", "WRONG"])
def test_get_sorts_the_same_for_both_servers(servers: ServerComparison, order: str) -> None:
    servers.prepare(fill)
    for target in ("KEY", "VERSION", "CREATE", "MODIFY", "VALUE", "WRONG"):
        if order != "WRONG" and target == "VERSION":
            continue  # Skip sorting by version, because many keys have the same version and their order is unspecified.
        servers.run("get", "a", "c", f"--order={order}", f"--sort-by={target}")
        servers.run("get", "a", "c", f"--order={order}", f"--sort-by={target}", "--limit=2", "-w", "json")


def test_get_with_invalid_arguments_prints_the_same_for_both_servers(servers: ServerComparison) -> None:
    servers.run("get", "a", "-w", "table")
    servers.run("get", "a", "-w", "nonsense")
    servers.run("get")
    servers.run("get", "a", "b", "c")
    servers.run("get", "a", "--prefix", "--from-key")


def test_del_prints_the_same_for_both_servers(servers: ServerComparison) -> None:
    servers.prepare(fill)
    servers.run("del", "a", code=0)
    servers.run("del", "a", code=0)
    servers.run("del", "a", "b", "--prev-kv")
    servers.run("del", "b", "--prefix", "--prev-kv", "-w", "json")
    servers.run("put", "z1", "1")
    servers.run("del", "z", "--from-key", "-w", "fields")
    servers.run("del", "", code=1)
    servers.run("del")


@pytest.mark.tier("release")
def test_txn_prints_the_same_for_both_servers(servers: ServerComparison) -> None:
    servers.prepare(fill)
    for compares, success, failure in itertools.product(
        ('value("a") = "value of a"\nmod("a") > "0"\n', 'version("none") = "0"\n', 'create("a") = "1"\n', ""),
        ('put a "from txn"\nget a\n', "del b\nget b\n", ""),
        ("get a\n", "put c failed\n"),
    ):
        servers.run("txn", stdin=f"{compares}\n{success}\n{failure}\n")
        servers.run("txn", "-w", "json", stdin=f"{compares}\n{success}\n{failure}\n")
    servers.run("txn", stdin="\nput d 1\nput d 2\n\n\n", code=1)
    servers.run("txn", stdin='lease("a") = "0"\n\nget a --prefix\n\n\n')
    servers.run("txn", stdin="nonsense\n\n\n\n")
    servers.run("txn", stdin="\nput k v --lease=777\n\n\n")
    servers.run("txn", stdin="\n" + "".join(f"put k{i} v\n" for i in range(129)) + "\n\n", code=1)


def test_compaction_prints_the_same_for_both_servers(servers: ServerComparison) -> None:
    servers.prepare(fill)
    outcome, _ = servers.run("get", "a", "-w", "json")
    revision = int(outcome.stdout.split('"revision":')[1].split(",")[0])
    servers.run("compaction", str(revision - 2), code=0)
    servers.run("compaction", str(revision - 2), code=1)
    servers.run("compaction", str(revision + 100), code=1)
    servers.run("compaction", str(revision - 1), "--physical", code=0)
    servers.run("compaction", "abc")
    servers.run("compaction")
    servers.run("get", "a", f"--rev={revision - 3}", code=1)
    servers.run("get", "a", f"--rev={revision - 1}", code=0)
    servers.run("watch", "a", f"--rev={revision - 3}", code=5)


def test_watch_prints_the_same_for_both_servers(servers: ServerComparison) -> None:
    outcome, _ = servers.run("put", "w/start", "0", "-w", "json")
    revision = int(outcome.stdout.split('"revision":')[1].split(",")[0])
    shapes = {
        "key": ["watch", "w/a"],
        "prefix": ["watch", "w/", "--prefix"],
        "prev": ["watch", "w/", "--prefix", "--prev-kv"],
        "range": ["watch", "w/a", "w/c"],
        "from-rev": ["watch", "w/", "--prefix", f"--rev={revision}"],
        "json": ["watch", "w/", "--prefix", "--prev-kv", "-w", "json"],
        "fields": ["watch", "w/", "--prefix", "-w", "fields"],
        "progress": ["watch", "w/", "--prefix", "--progress-notify"],
    }
    jobs = {name: servers.background(*args) for name, args in shapes.items()}
    wait_watchers(servers.setups, len(shapes))
    for args in (
        ["put", "w/a", "1"],
        ["put", "w/b", "2"],
        ["put", "w/a", "3"],
        ["del", "w/a"],
        ["del", "w/", "--prefix"],
        ["put", "elsewhere", "x"],
    ):
        servers.run(*args)
    servers.run("txn", stdin="\nput w/t1 x\nput w/t2 y\n\n\n")
    lines = {
        "key": 9, "prefix": 24, "prev": 32, "range": 15, "from-rev": 27, "json": 6, "fields": 80, "progress": 24,
    }  # fmt: skip
    for name, job in jobs.items():
        servers.finish(job, lines[name])


def test_interactive_watch_of_several_keys_prints_the_same_for_both_servers(servers: ServerComparison) -> None:
    lines = "watch i/a\nwatch i/b --prev-kv\nwatch i/c i/e\nwatch --prefix i/x\nwatch\nnonsense"
    jobs = servers.background("watch", "-i", stdin=True)
    for job in jobs:
        job.write_line(lines)
    wait_watchers(servers.setups, 4)
    # Each watch prints independently of the others, so wait for the output of one change before making the next.
    puts = [("put", key, f"value of {key}") for key in ("i/a", "i/b", "i/b", "i/c", "i/d", "i/e", "i/x1", "i/a")]
    deletes = [("del", key) for key in ("i/b", "i/x1", "i/nothing")]
    for change, printed in zip(puts + deletes, (3, 6, 11, 14, 17, 17, 20, 23, 28, 31, 31), strict=True):
        servers.run(*change)
        for job in jobs:
            job.wait_lines(printed)
    servers.finish(jobs, 31)


def test_watch_runs_command_for_each_event(servers: ServerComparison) -> None:
    jobs = servers.background("watch", "x1", "--", "echo", "seen")
    wait_watchers(servers.setups, 1)
    servers.run("put", "x1", "v")
    servers.finish(jobs, 4)
    servers.run("watch")
