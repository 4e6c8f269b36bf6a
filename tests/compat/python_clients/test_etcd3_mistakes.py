"""Where python-etcd3 raises for an invalid argument, quorate.compat.etcd3 raises too, and writes nothing."""

import json
import os
import subprocess
import sys

import pytest

from tests.support.oracle import ROOT, running

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

REAL = ROOT / ".venv/oracle/python-etcd3"  # with the old protobuf that it needs
# Every argument of every call that writes. `x` is the invalid value.
CALLS = """
    c.put(x, "v"); c.put("k", x); c.put("k", "v", x); c.put("k", "v", None, x)
    c.put_if_not_exists(x, "v"); c.put_if_not_exists("new", x); c.put_if_not_exists("new", "v", x)
    c.replace(x, "old", "v"); c.replace("k", x, "v"); c.replace("k", "old", x)
    c.delete(x); c.delete("k", x); c.delete("k", False, x); c.delete_prefix(x)
    c.transaction(x, [put], [put]); c.transaction([], x, [put]); c.transaction([], [put], x)
    c.transaction([x], [put], [put]); c.transaction([], [put, x], []); c.transaction([], [put], [x])
    when(t.value(x) == "old"); when(t.value("k", x) == "old"); when(t.value("k") == x)
    when(t.version("k") > x); when(t.create("k") != x); when(t.mod("k") < x)
    do(t.put(x, "v")); do(t.put("k", x)); do(t.put("k", "v", x)); do(t.put("k", "v", None, x))
    do(t.delete(x)); do(t.delete("k", x)); do(t.delete("k", None, x)); do(t.get(x)); do(t.get("k", x))
    do(t.txn(x, [], [])); do(t.txn([], x, [])); do(t.txn([], [], x))
    c.lease(x); c.lease(60, x); c.revoke_lease(x); c.lock(x).acquire(0); c.lock("lock", x).acquire(0)
    c.compact(x); c.compact(revision(), x); c.add_member(x); c.remove_member(x); c.update_member(x, [])
    c.update_member(member, x); c.create_alarm(x); c.disarm_alarm(x)
"""
PROGRAM = """
import importlib, json, sys
c = importlib.import_module(sys.argv[1]).client("127.0.0.1", int(sys.argv[2]), timeout=60)
t, member = c.transactions, next(c.members).id
put = t.put("k", "v")
when = lambda compare: c.transaction([compare], [put], [put])
do = lambda op: c.transaction([], [op, t.put("other", "v")], [])
revision = lambda: c.get_response("k").header.revision
found = {}
for call in json.load(sys.stdin):
    for value in ["None", "object()", "''", "'text'", "0.0", "[]", "bytearray(b'k')", "7"]:
        c.transaction([], [t.delete("/", "0"), t.delete("new"), t.put("k", "old")], [])
        before = revision()
        try:
            eval(call, {**globals(), "x": eval(value)})
            raised = False
        except Exception:
            raised = True
        found[f"{call} with x={value}"] = [raised, revision() != before]
        for alarm in c.list_alarms() if "alarm" in call else ():
            c.disarm_alarm(alarm.member_id)
print(json.dumps(found))
"""
# Released extensions: a branch of a transaction may be left out.
EXTENSIONS = {
    "c.transaction([], x, [put]) with x=None",
    "c.transaction([], [put], x) with x=None",
    "do(t.txn([], x, [])) with x=None",
    "do(t.txn([], [], x)) with x=None",
}
# None stands for the default of `prev_kv` and `member_id`.
NONE_AS_DEFAULT = {
    'c.put("k", "v", None, x) with x=None',
    'c.delete("k", x) with x=None',
    'do(t.put("k", "v", None, x)) with x=None',
    'do(t.delete("k", None, x)) with x=None',
    "c.create_alarm(x) with x=None",
    "c.disarm_alarm(x) with x=None",
}


def outcomes(module, path):
    """Return for each call and value whether it raised, and whether it wrote."""
    calls = [call.strip() for line in CALLS.strip().splitlines() for call in line.split(";")]
    with running("quorate", flags=["--unsafe-no-fsync"]) as member:
        result = subprocess.run(
            [sys.executable, "-c", PROGRAM, module, str(member.client_port)],
            input=json.dumps(calls),
            env={**os.environ, "PYTHONPATH": path},
            stdout=subprocess.PIPE,
            text=True,
            check=True,
            timeout=600,
        )
    return json.loads(result.stdout)


def test_invalid_arguments_write_nothing_where_python_etcd3_raises():
    if not REAL.is_dir():
        pytest.skip("python-etcd3 is not installed; remove .venv/oracle, and run `make check`")
    real = outcomes("etcd3", str(REAL))
    replacement = outcomes("quorate.compat.etcd3", os.environ.get("PYTHONPATH", ""))
    refused = {case for case, (raised, _) in real.items() if raised}
    assert "c.delete_prefix(x) with x=None" in refused
    assert {case for case in refused if replacement[case] != [True, False]} == EXTENSIONS | NONE_AS_DEFAULT
