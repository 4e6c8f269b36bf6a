"""Log lines name source files that exist, and do not print the repr of an object."""

import ast
import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.tier("ci")  # These tests are slow, because their fixture parses the whole source tree.

SOURCE = Path(__file__).resolve().parents[3] / "src" / "quorate"
LEVELS = {"debug", "info", "warn", "error", "fatal"}

# The source files of etcd 3.7.4 that a log line may name as its caller, in the "directory/file.go" form of etcd's
# logger. Before you add a file, check that it exists in upstream etcd.
ETCD_FILES = """
    auth/jwt.go auth/store.go backend/backend.go embed/config.go embed/config_logging.go embed/config_tracing.go
    embed/etcd.go embed/serve.go etcdhttp/health.go etcdhttp/metrics.go etcdhttp/utils.go etcdmain/config.go
    etcdmain/etcd.go etcdmain/gateway.go etcdmain/grpc_proxy.go etcdmain/main.go etcdmain/util.go
    etcdserver/bootstrap.go etcdserver/cluster_util.go etcdserver/corrupt.go etcdserver/raft.go etcdserver/server.go
    etcdserver/v3_server.go etcdserver/zap_raft.go etcdutl/migrate_command.go fileutil/fileutil.go fileutil/purge.go
    flags/flag.go grpcproxy/cluster.go grpcproxy/register.go membership/cluster.go membership/store.go mvcc/hash.go
    mvcc/kvstore.go mvcc/kvstore_compaction.go netutil/netutil.go osutil/interrupt_unix.go rafthttp/http.go
    rafthttp/peer.go rafthttp/peer_status.go rafthttp/probing_status.go rafthttp/snapshot_sender.go
    rafthttp/stream.go rafthttp/transport.go schema/membership.go schema/migration.go snap/snapshotter.go
    snapshot/v3_snapshot.go storage/backend.go tcpproxy/userspace.go traceutil/trace.go transport/listener.go
    txn/util.go v3/retry_interceptor.go v3discovery/discovery.go v3rpc/interceptor.go v3rpc/maintenance.go
    version/monitor.go wal/file_pipeline.go wal/repair.go wal/util.go wal/wal.go
"""
# Log lines of features that etcd removed after 3.5 name these source files of etcd 3.5 as their caller.
ETCD_3_5_FILES = "etcdutl/backup_command.go v2discovery/discovery.go"


@pytest.fixture(scope="module")
def nodes() -> list[tuple[str, ast.Constant | ast.Call]]:
    """Return (location, AST node) for each log call in the source, and for each constant that may be a file path."""
    return [
        (f"{path.relative_to(SOURCE)}:{node.lineno}", node)
        for path in sorted(SOURCE.rglob("*.py"))
        if path.parent.name != "proto"
        for node in ast.walk(ast.parse(path.read_text()))
        if (isinstance(node, ast.Constant) and "/" in str(node.value))
        or (isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in LEVELS)
    ]


@pytest.mark.tier("release")
def test_go_files_named_as_log_callers_exist_in_etcd(nodes: list[tuple[str, ast.Constant | ast.Call]]) -> None:
    known = {*ETCD_FILES.split(), *ETCD_3_5_FILES.split()}
    callers = [
        (place, found[1])
        for place, node in nodes
        if isinstance(node, ast.Constant) and (found := re.fullmatch(r"(\w+/\w+\.go)(:\d+)?", str(node.value)))
    ]
    assert len(callers) > len(known)
    assert [(place, caller) for place, caller in callers if caller not in known] == []


def test_python_files_named_as_log_callers_exist(nodes: list[tuple[str, ast.Constant | ast.Call]]) -> None:
    missing = [
        (place, node.value)
        for place, node in nodes
        if isinstance(node, ast.Constant)
        and isinstance(node.value, str)
        and re.fullmatch(r"(\w+/)+\w+\.py", node.value)
        and not (SOURCE / node.value).exists()
    ]
    assert missing == []


def test_log_calls_use_repr_only_for_errors(nodes: list[tuple[str, ast.Constant | ast.Call]]) -> None:
    """The repr of a compiled object is useless in a log: it shows only an internal class name and a memory address."""
    found = []
    for place, node in nodes:
        if isinstance(node, ast.Call):
            shown = re.findall(r"repr\(([^)]*)\)|\{([^{}]*)!r\}", ast.unparse(node))
            found += [(place, call or field) for call, field in shown if (call or field) != "error"]
    assert found == []
