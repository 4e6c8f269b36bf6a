"""Quorate logs the same lines as upstream etcd for requests, failed Raft entries and invalid --log-outputs."""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from quorate.proto import rpc_pb2 as pb
from tests.compat.members import running_single
from tests.support.oracle import (
    Member,
    environment,
    quorate_command,
    upstream_binary,
    upstream_release,
)
from tests.support.rpc import Client
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

VARYING_FIELDS = ("ts", "start time", "time spent", "took", "caller", "remote")


def lines_of(member: Member, message: str) -> list[dict[str, Any]]:
    """Return the log lines with this message, without fields that vary. Asserts that Quorate logs only JSON."""
    found = []
    for text in member.log().splitlines():
        if member.kind != "quorate" and not text.startswith("{"):
            continue  # Upstream's gRPC library writes lines that are not JSON.
        # Go's protobuf text has one or two spaces between fields, depending on the binary.
        line = json.loads(text if member.kind == "quorate" else text.replace("  ", " "))
        assert {"level", "ts", "caller", "msg"} <= set(line), text
        if line["msg"] == message:
            found.append({name: value for name, value in line.items() if name not in VARYING_FIELDS})
    return found


def send_requests(member: Member) -> None:
    member.etcdctl("put", "a", "secret", "--prev-kv")
    member.etcdctl("put", "b", "x", "--lease=4d2")
    member.etcdctl("get", "a", "--prefix", "--limit=3", "--order=DESCEND", "--sort-by=KEY")
    member.etcdctl("get", "a", "--rev=100")
    member.etcdctl("txn", stdin='value("a") = "secret"\n\nput c "other secret"\nget c\n\ndel c\n\n')
    member.etcdctl("del", "a")
    member.etcdctl("lease", "grant", "60")
    member.etcdctl("compaction", "1000")


def test_debug_request_log_matches_upstream() -> None:
    logged = {}
    for kind in ("upstream", "quorate"):
        with running_single(kind, flags=["--log-level=debug"]) as member:
            send_requests(member)
            logged[kind] = [line for line in lines_of(member, "request stats") if "KV" in line["response type"]]
            assert "secret" not in "".join(json.dumps(line) for line in logged[kind])
    for line in logged["upstream"] + logged["quorate"]:
        # The response size varies, because the header contains random IDs of variable length.
        assert isinstance(line.pop("response size"), int)
    compactions = [line for line in logged["quorate"] if line["response type"] == "/etcdserverpb.KV/Compact"]
    assert len(compactions) == 1
    assert logged["quorate"] == logged["upstream"]


def test_slow_request_is_logged_without_values() -> None:
    with running_single("quorate", flags=["--warning-unary-request-duration=1ns"]) as member:
        send_requests(member)
        logged = lines_of(member, "request stats")
        assert {line["level"] for line in logged} == {"warn"}
        assert logged[0]["request content"] == 'key:"a" value_size:6 prev_kv:true '
        assert "secret" not in member.log()


def test_request_log_reports_total_size_of_response_sent_in_parts() -> None:
    with (
        running_single("quorate", flags=["--warning-unary-request-duration=1ns"]) as member,
        Client(member.endpoint) as client,
    ):
        for number in range(4):
            client.call("KV/Put", pb.PutRequest(key=b"big/%d" % number, value=bytes(600_000)))
        size = client.call("KV/Range", pb.RangeRequest(key=b"big/", range_end=b"big0")).ByteSize()
        lines = until(lambda: [each for each in lines_of(member, "request stats") if "Range" in each["response type"]])
        assert [line["response size"] for line in lines] == [size]


def test_slow_apply_warning_formats_requests_as_upstream_does() -> None:
    odd = b"k\x00\xff\xc3\xa9\n\"\\'\x7f\x1b\xc2\x85"
    deletion = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"z", range_end=b"\x00"))
    txn = pb.TxnRequest(
        compare=[pb.Compare(target=3, key=odd, value=b"hidden"), pb.Compare(target=0, key=odd, version=1)],
        success=[pb.RequestOp(request_put=pb.PutRequest(key=odd, value=b"hidden", prev_kv=True)), deletion],
        failure=[pb.RequestOp(request_txn=pb.TxnRequest(failure=[deletion]))],
    )
    permission = {"permType": 2, "key": b"a"}
    requests = {
        "KV/Txn": txn,
        "KV/Put": pb.PutRequest(key=b"a", value=b"hidden"),
        "KV/Range": pb.RangeRequest(key=b"a", range_end=b"c", sort_order=1, sort_target=4),
        "KV/DeleteRange": pb.DeleteRangeRequest(key=b"a", prev_kv=True),
        "KV/Compact": pb.CompactionRequest(revision=2, physical=True),
        "Lease/LeaseGrant": pb.LeaseGrantRequest(TTL=50, ID=77),
        "Lease/LeaseRevoke": pb.LeaseRevokeRequest(ID=77),
        "Auth/RoleAdd": pb.AuthRoleAddRequest(name="r"),
        "Auth/RoleGrantPermission": pb.AuthRoleGrantPermissionRequest(name="r", perm=permission),
        "Auth/UserAdd": pb.AuthUserAddRequest(name="u", password="hidden", options={"no_password": False}),
        "Auth/UserChangePassword": pb.AuthUserChangePasswordRequest(name="u", password="hidden"),
    }
    logged = []
    for kind in ("upstream", "quorate"):
        with running_single(kind, flags=["--warning-apply-duration=1ns"]) as member:
            with Client(member.endpoint) as client:
                for method, request in requests.items():
                    client.call(method, request)
            lines = [str(line["request"]) for line in lines_of(member, "apply request took too long")]
            assert "hidden" not in "".join(lines)
            logged.append(
                [re.sub(r"ID:\d+", "ID:N", re.sub(" +", " ", line)) for line in lines if "cluster_" not in line]
            )
    assert logged[1][-len(requests) :] == logged[0][-len(requests) :]


def test_failed_apply_is_logged_as_upstream_does() -> None:
    logged = {}
    for kind in ("upstream", "quorate"):
        with running_single(kind) as member:
            send_requests(member)
            logged[kind] = lines_of(member, "failed to apply request")
    for line in logged["upstream"] + logged["quorate"]:
        line["request"] = re.sub(r"ID:\d+", "ID:N", line["request"])
    assert logged["quorate"] == logged["upstream"]
    assert len(logged["quorate"]) == 2


@pytest.mark.parametrize(
    "flags",
    [
        ["--log-outputs=systemd/journal,stderr"],
        ["--log-outputs=default,stderr"],
        ["--log-outputs=/none/such"],
        ["--enable-log-rotation"],
        ["--enable-log-rotation", "--log-outputs=a,b"],
        ["--enable-log-rotation", "--log-outputs=a", "--log-rotation-config-json={"],
        ["--enable-log-rotation", "--log-outputs=a", "--log-rotation-config-json=x"],
        ["--enable-log-rotation", "--log-outputs=a", '--log-rotation-config-json={"maxsize":1 "b":2}'],
    ],
    ids=["journal", "default", "missing", "no-file", "two-files", "cut-config", "no-json", "bad-json"],
)
def test_invalid_log_outputs_fail_as_in_upstream(flags: list[str], tmp_path: Path) -> None:
    logged = []
    for command in ([upstream_binary("etcd")], quorate_command()):
        done = subprocess.run(
            [*command, *flags], capture_output=True, text=True, timeout=60, check=False, cwd=tmp_path, env=environment()
        )
        assert done.returncode == 1
        lines = [json.loads(line) for line in done.stderr.splitlines()]
        logged.append([line["error"] for line in lines if line["msg"] == "failed to verify flags"])
    assert logged[1] == logged[0]
    assert len(logged[0]) == 1


@pytest.mark.skipif(Path("/run/systemd/journal/socket").exists(), reason="journald is running")
def test_journal_output_without_journald_fails_as_in_upstream(tmp_path: Path) -> None:
    test_invalid_log_outputs_fail_as_in_upstream(["--log-outputs=systemd/journal"], tmp_path)


@pytest.mark.parametrize(
    ("tool", "module", "words"),
    [
        ("etcdctl", "etcdctl.main", ["--endpoints=127.0.0.1:1", "--command-timeout=50ms", "get", "k"]),
        ("etcdutl", "etcdutl.main", ["snapshot", "restore", "missing", "--data-dir=new"]),
    ],
)
def test_etcdctl_and_etcdutl_log_in_local_time(tool: str, module: str, words: list[str], tmp_path: Path) -> None:
    zones = []
    for command in ([upstream_release("3.7", tool)], [sys.executable, "-m", f"quorate.cli.{module}"]):
        env = environment({"TZ": "Asia/Kolkata"})
        done = subprocess.run([*command, *words], capture_output=True, text=True, check=False, cwd=tmp_path, env=env)
        zones += re.findall(r"T[\d:.]+([+Z-][\d:]*)", done.stderr)
    assert zones == [zones[0]] * 2


@pytest.mark.parametrize("kind", ["upstream", "quorate"])
def test_the_log_level_may_be_spelled_warning_in_any_case(kind) -> None:
    with running_single(kind, flags=["--log-level=Warning"]) as member:
        send_requests(member)
        assert '"level":"warn"' in member.log()
        assert "became leader" not in member.log()
