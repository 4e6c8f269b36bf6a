"""put, get, del, txn and compaction print the same as upstream's etcdctl."""

import os
import subprocess
import sys

import pytest

from quorate.client import BlockingClient
from tests.compat.etcdctl.comparison import ClientComparison
from tests.support.oracle import QUORATE_ETCDCTL, environment, quorate_path, running

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]
MODES = ("simple", "json", "fields", "protobuf", "table", "nonsense")


@pytest.mark.parametrize("mode", MODES)
def test_put_get_and_del_match_upstream_in_every_output_format(clients: ClientComparison, mode: str) -> None:
    out = f"--write-out={mode}"
    # Protobuf output needs special handling, because it is binary and its member and cluster IDs cannot be masked.
    raw = mode == "protobuf"
    for args in (
        ["put", "k", "v1"],
        ["put", "k", "v2", "--prev-kv"],
        ["put", "k<&>é", 'quote " and \\ and \n'],
        ["put", "k", "--ignore-value"],
        ["get", "k"],
        ["get", "k", "--prefix", "--hex"],
        ["get", "none"],
        ["get", "k", "--keys-only"],
        ["get", "k", "--count-only"],
        ["get", "k", "--print-value-only"],
        ["del", "k", "--prev-kv", "--prefix"],
        ["del", "k"],
    ):
        if raw:
            upstream, *quorate = clients.outcomes(*args, out)
            assert [(each.code, bool(each.stdout)) for each in quorate] == 2 * [(upstream.code, bool(upstream.stdout))]
        else:
            clients.run(*args, out)


@pytest.mark.tier("release")
def test_put_arguments_and_size_limits_match_upstream(clients: ClientComparison) -> None:
    clients.run("put", "k", stdin="from stdin\n", code=0)
    clients.run("get", "k")
    for args in (
        ["put"],
        ["put", "k", "v", "extra"],
        ["put", "k", "--", "-v"],
        ["put", "k", "v", "--ignore-value"],
        ["put", "none", "--ignore-value"],
        ["put", "none", "v", "--ignore-lease"],
        ["put", "k", "v", "--lease=zz"],
        ["put", "k", "v", "--lease=7777"],
        ["put", "k", "v", "--lease"],
        ["put", "", "v"],
        ["put", "k"],
    ):
        clients.run(*args, stdin="")
    clients.run("put", "big", stdin="v" * 1_600_000)
    clients.run("put", "big", stdin="v" * 2_200_000)


def fill(client: BlockingClient) -> None:
    client.delete("", from_key=True)
    for number, key in enumerate(("a", "a1", "a2", "b", "b/1", "c\xff")):
        client.put(key, f"value {number}")


@pytest.mark.tier("release")
def test_get_flags_match_upstream(clients: ClientComparison) -> None:
    clients.prepare(fill)
    revision = clients.revision()
    clients.run("put", "a", "later")
    for args in (
        ["a", "b"],
        ["a", "c", "ignored"],
        ["a", "--prefix"],
        ["b", "--from-key"],
        ["", "--prefix"],
        ["", "--from-key"],
        [""],
        ["a", "c", "--limit=2"],
        ["a", "c", "--limit=0x2"],
        ["a", "c", "--order=DESCEND"],
        ["a", "c", "--order=ascend", "--sort-by=create"],
        ["a", "c", "--sort-by=MODIFY", "--order=descend"],
        ["a", "c", "--sort-by=VALUE"],
        ["a", "c", "--order=foo"],
        ["a", "c", "--sort-by=foo"],
        ["a", "--consistency=s"],
        ["a", "--consistency=x"],
        ["a", f"--rev={revision}"],
        ["a", "--rev=-1"],
        ["a", "--rev=99999"],
        ["a", "--rev=x"],
        ["a", "b", "--prefix"],
        ["a", "--prefix", "--from-key"],
        ["a", "--keys-only", "--count-only"],
        [],
    ):
        for mode in ("simple", "json", "fields"):
            clients.run("get", *args, "-w", mode)


def test_get_filters_by_create_and_mod_revision(clients: ClientComparison) -> None:
    clients.prepare(fill)
    upstream, *_ = clients.run("get", "a", "-w", "fields")
    created = upstream.stdout.split('"CreateRevision" : ')[1].split()[0]
    found = clients.quorate_on_upstream.run(("get", "", "--prefix", f"--max-create-rev={created}", "--keys-only"))
    assert "a" in found.stdout.split()
    assert "b/1" not in found.stdout.split()
    clients.run("put", "a", "changed")
    changed = clients.quorate_on_upstream.run(
        ("get", "", "--prefix", f"--min-mod-rev={clients.revision()}", "--keys-only")
    )
    assert changed.stdout.split() == ["a"]
    bad = clients.quorate_on_upstream.run(("get", "a", "--min-mod-rev=9", "--max-mod-rev=1"))
    assert (bad.code, bad.stderr) == (4, "Error: getMinModRev(=9) > getMaxModRev(=1)\n")


@pytest.mark.tier("release")
def test_del_flags_match_upstream(clients: ClientComparison) -> None:
    clients.prepare(fill)
    for args in (["a", "a2"], ["b", "--prefix", "--prev-kv"], [], ["a", "b", "c"], ["a", "b", "--prefix"]):
        clients.run("del", *args)
        clients.prepare(fill)
    for args in (["a", "--prefix", "--from-key"], [""], ["", "--from-key"], ["", "--prefix"]):
        clients.run("del", *args)


TXNS = (
    'value("a") = "value 0"\n\nput a "from txn"\nget a\n\nget b\n\n',
    'mod("a") > "0"\nver("none") = "0"\ncreate("a") < "99999"\n\nget a --prefix\ndel b --prev-kv\n\n\n',
    'val("a") != "value 0"\n\n\nget a -w json\n\n',
    'val("a") = "x"\n\n\nput "k e y" "v a l"\nget "k e y"\n\n',
    'm("a")  =  "1"\n\n\n\n',
    'foo("a") > "0"\n\n\n\n',
    "mod(a) > 0\n\n\n\n",
    'mod("a") > "x"\n\n\n\n',
    'mod("a")>"0"\n\n\n\n',
    'mod("a") ~ "0"\n\n\n\n',
    'mod("a") == "0"\n\n\n\n',
    "nonsense\n\n\n\n",
    "\nfoo bar\n\n\n",
    "\nput\n\n\n",
    "\nput a\n\n\n",
    "\nput a b --nope\n\n\n",
    "\nput a 1\nput a 2\n\n\n",
    'val("a\\x41\\u00e9") = "b"\n\nget a\n\n\n',
)


@pytest.mark.parametrize("text", TXNS)
def test_txn_input_is_parsed_as_upstream_does(clients: ClientComparison, text: str) -> None:
    clients.prepare(lambda client: client.put("a", "value 0"))
    clients.run("txn", stdin=text)
    clients.run("txn", "-w", "json", stdin=text)


@pytest.mark.tier("release")
def test_txn_compares_a_lease_by_its_hexadecimal_id() -> None:
    """Upstream's etcdctl panics on every lease comparison."""
    with running("upstream") as member:
        lease = member.etcdctl("lease", "grant", "600").stdout.split()[1]
        member.etcdctl("put", "a", "b", f"--lease={lease}")
        command = [*QUORATE_ETCDCTL, f"--endpoints={member.endpoint}", "txn"]
        for wanted, expected in ((lease, "SUCCESS"), ("0", "FAILURE"), ("x", "invalid txn compare request")):
            text = f'lease("a") = "{wanted}"\n\n\n\n'
            done = subprocess.run(command, input=text, env=environment(), capture_output=True, text=True, check=False)
            assert expected in done.stdout + done.stderr


def test_txn_flags_match_upstream(clients: ClientComparison) -> None:
    text = "\nput a 1\nget a\ndel a\n\n\n"
    clients.run("txn", "-i", stdin=text)
    clients.run("txn", "-w", "fields", stdin=text)
    clients.run("txn", "-w", "table", stdin=text)
    clients.run("txn", "x")


def test_compaction_matches_upstream(clients: ClientComparison) -> None:
    clients.run("put", "k", "v")
    revision = clients.revision()
    clients.run("compaction", str(revision - 1), code=0)
    clients.run("compaction", str(revision - 1), code=1)
    clients.run("compaction", "99999", code=1)
    clients.run("compaction", str(revision), "--physical", "-w", "json", code=0)
    clients.run("compaction", "abc", code=1)
    clients.run("compaction", code=128)
    clients.run("get", "k", "--rev=1")


def test_get_of_large_value_matches_upstream(clients: ClientComparison) -> None:
    clients.run("put", "large", stdin="v" * 100_000)
    clients.run("get", "large", code=0)
    clients.run("get", "large", "--print-value-only", "--hex", code=0)


LIST_SLOW_IMPORTS = """
import sys
from quorate.cli.etcdctl.main import run
assert run(sys.argv[1:]) == 0
heavy = "asyncio collections dataclasses enum google.protobuf json logging re socket ssl typing"
print(*sorted(set(heavy.split()) & set(sys.modules)))
"""


@pytest.mark.parametrize(
    "args", ["put a b", "get a", "del a", "put a b -w json", "endpoint health", "user add a:b -w json"]
)
def test_frequent_commands_import_no_slow_modules(clients: ClientComparison, args: str) -> None:
    """Scripts run these commands hundreds of times, and imports take longer than the request."""
    env = {**os.environ, "PYTHONPATH": quorate_path()}
    for setup in clients.setups:
        command = [sys.executable, "-c", LIST_SLOW_IMPORTS, f"--endpoints={setup.member.endpoint}", *args.split()]
        done = subprocess.run(command, capture_output=True, text=True, check=True, env=env)
        assert done.stdout.splitlines()[-1] == ""
