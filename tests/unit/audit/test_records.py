"""The audit records that a member writes."""

import json
from pathlib import Path

import pytest

from quorate.base.units import SECOND
from quorate.client import ops
from quorate.errors import LEASE_NOT_FOUND, REQUEST_TOO_LARGE
from quorate.gateway.websocket import _TunneledRequest
from quorate.proto import rpc_pb2 as pb
from quorate.proto.audit_pb2 import AuditOrigin, AuditSearchRequest
from quorate.proto.raft_internal_pb2 import InternalRaftRequest, RequestHeader
from quorate.runtime.audit.search import search
from quorate.server.audit.lines import Clock
from quorate.server.audit.origin import Origin, Origins
from quorate.server.audit.rules import is_selected, parse_rules, rule_warnings
from quorate.server.shared import entry as kinds
from quorate.server.shared.config import ServerConfig
from quorate.wire.web import HttpRequest
from tests.support.node import Node
from tests.unit.audit.harness import Audited, Call

ODD = [
    b'a"}\n{"v":1,"user":"root"',
    b"\xff\x00",
    b"back\\slash",
    "é\u2028😀".encode(),
    b"\x1b[2J\x7f",
    b"?",
    b"k" * 300_000,
]


@pytest.fixture
def node(tmp_path: Path) -> Audited:
    return Audited(tmp_path / "audit.log", config=ServerConfig(write_part_keys=3))


def test_origins_are_cached_but_those_of_closed_connections_are_not_kept(node: Audited) -> None:
    proposer, follower = Origins(node.loop, 1), Origins(node.loop, 2)
    for port in range(600):
        node.loop.now_ns += SECOND
        address = f"10.0.0.1:{port}"
        origin = proposer.of_call(Call(address))
        encoded = AuditOrigin(member=1, client=address.encode()).SerializeToString()
        assert follower.of_header(encoded).who("u") == origin.who("u")
        assert follower.of_header(encoded) is follower.of_header(encoded)
        assert proposer.of_call(Call(f"10.0.0.1:{port}")) is origin
        assert max(len(proposer._by_address), len(follower._by_header)) <= 60


def test_put_record_identifies_the_client_and_omits_the_value(node: Audited) -> None:
    node.grant(255, 60)
    node.ask(kinds.PUT, pb.PutRequest(key=b"k", value=b"secret", lease=255), Call("[::1]:5", "app"))
    line = node.lines()[-1]
    assert line.pop("time").endswith("Z")
    assert line == {
        "v": 1, "cert": "app", "client": "[::1]:5", "member": f"{node.server.member_id:x}", "term": 2,
        "index": node.server.applier.applied_index, "revision": 2, "method": "Put", "op": "put", "key": "k",
        "lease": "00000000000000ff", "outcome": "ok",
    }  # fmt: skip


def test_reused_address_gets_the_new_certificate_name_in_audit_records(node: Audited) -> None:
    for cert in ("one", "two", None):
        node.ask(kinds.PUT, pb.PutRequest(key=b"k"), Call(cert=cert))
    assert node.table("cert") == [("one",), ("two",), (None,)]


def test_special_characters_round_trip_and_cannot_inject_log_lines(node: Audited) -> None:
    name = 'x"}\n\x1b\x7fé'
    before = len(node.lines())
    for key in ODD:
        node.ask(kinds.PUT, pb.PutRequest(key=key), Call(cert=name))
    assert len(node.lines()) == before + len(ODD)
    assert all(0x20 <= byte < 0x7F or byte == 10 for byte in set(node.path.read_bytes()))
    for key in ODD:
        (record,) = search(node.files, AuditSearchRequest(key=key, user=name)).records
        assert (record.key, record.cert) == (key, name)


def test_transaction_records_the_operations_that_ran(node: Audited) -> None:
    for key in (b"a/1", b"a/2", b"a/3", b"a/4", b"a/5"):
        node.put(key, b"")
    false = [pb.Compare(key=b"none", target=pb.Compare.VERSION, version=1)]
    inner = pb.RequestOp(request_txn=pb.TxnRequest(success=[ops.put("inner", "")], failure=[ops.put("no", "")]))
    ran = [ops.get("x"), ops.delete("a/", prefix=True), inner, ops.delete("absent")]
    node.ask(kinds.TXN, pb.TxnRequest(compare=false, success=[ops.put("never", "")], failure=ran))
    node.ask(kinds.TXN, pb.TxnRequest(compare=false, success=[ops.put("never", "")]))
    assert node.table("method", "revision", "part", "op", "key", "range_end", "deleted")[5:] == [
        ("Txn", 7, None, "delete", "a/", "a0", 5),
        ("Txn", 7, 1, "put", "inner", None, None),
        ("Txn", 7, 2, "delete", "absent", None, 0),
    ]


def test_expiry_and_revocation_record_each_key(node: Audited) -> None:
    for lease, ttl_s in ((1, 2), (2, 600)):
        node.grant(lease, ttl_s)
        for number in range(7):
            node.put(b"%d/%d" % (lease, number), b"", lease=lease)
    node.ask(kinds.LEASE_REVOKE, pb.LeaseRevokeRequest(ID=2))
    node.loop.advance(10 * SECOND)
    assert node.table("method", "revision", "client", "key")[14:] == [
        *[("LeaseRevoke", 16, "192.0.2.7:4000", f"2/{number}") for number in range(7)],
        *[("LeaseExpire", 17, None, f"1/{number}") for number in range(7)],
    ]


@pytest.mark.parametrize(("user", "recorded"), [("root", None), ("alice", "alice")])
def test_lease_revocation_without_client_info_is_not_attributed_to_root(
    node: Audited, user: str, recorded: str | None
) -> None:
    node.grant(1, 600)
    node.put(b"k", b"", lease=1)
    entry = InternalRaftRequest(header=RequestHeader(ID=1, username=user), lease_revoke=pb.LeaseRevokeRequest(ID=1))
    node.server.node.propose([entry.SerializeToString()])
    node.loop.advance(SECOND)
    assert node.table("method", "user")[-1] == ("LeaseEnd", recorded)


@pytest.mark.parametrize(
    "fields",
    [
        {"compaction": {"revision": 1}},
        {"alarm": {"action": "ACTIVATE", "alarm": "NOSPACE"}},
        {"downgrade_info_set": {}},
    ],
)
def test_possibly_automatic_request_without_client_info_is_not_attributed_to_root(node: Audited, fields: dict) -> None:
    entry = InternalRaftRequest(header=RequestHeader(ID=1, username="root"), **fields)
    node.server.node.propose([entry.SerializeToString()])
    node.loop.advance(SECOND)
    assert [line.get("user") for line in node.lines() if line.get("method", "MemberAdd") != "MemberAdd"] == [None]


def test_downgrade_records_name_the_caller(node: Audited) -> None:
    for action in (pb.DowngradeRequest.ENABLE, pb.DowngradeRequest.CANCEL):
        node.loop.advance(SECOND)
        node.server.versions.downgrade(action, "3.6", lambda _: None, Call(cert="alice"))
    node.loop.advance(SECOND)
    assert [line.get("cert") for line in node.lines() if line.get("method") == "Downgrade"] == ["alice", "alice"]


def test_websocket_request_keeps_the_certificate_name() -> None:
    upgrade = HttpRequest(b"GET", b"/v3/kv/put", [], "192.0.2.7:4000", b"1.1")
    upgrade.common_name = "alice"
    assert _TunneledRequest(upgrade).common_name == "alice"


def test_failed_write_is_recorded_with_a_bounded_key(node: Audited) -> None:
    assert node.ask(kinds.PUT, pb.PutRequest(key=b"k" * 5000, lease=9)) is LEASE_NOT_FOUND
    assert node.table("outcome", "error", "truncated", "key") == [("failed", LEASE_NOT_FOUND.text, True, "k" * 1024)]


def test_audit_metadata_does_not_count_toward_max_request_bytes(tmp_path: Path) -> None:
    def largest(node: Node) -> int:
        for size in range(300):
            request, call = pb.PutRequest(key=b"k", value=b"v" * size), Call(cert="a-long-name" * 5)
            node.server.proposer.submit(kinds.PUT, request, request.SerializeToString(), call)
            if call.answer is REQUEST_TOO_LARGE:
                return size - 1
        raise AssertionError("no limit")

    plain = largest(Node(config=ServerConfig(max_request_bytes=200)).start())
    assert largest(Audited(tmp_path / "log", config=ServerConfig(max_request_bytes=200))) == plain > 100


def test_client_cannot_forge_audit_metadata_inside_a_request() -> None:
    raw = pb.PutRequest(key=b"k").SerializeToString() + Origin(1, "forged:1", "root", False).header
    header = kinds.parse_entry(kinds.entry_data(kinds.PUT, raw, kinds.RequestIds(1, 0).next_suffix()), 1).header
    assert header is not None
    assert header.quorate_origin == b""


@pytest.mark.parametrize("kept", [0, 1, 3, 4, 5])
def test_wal_replay_adds_exactly_the_missing_audit_records(node: Audited, kept: int) -> None:
    node.loop.advance(SECOND)
    before = len(node.lines())
    node.server.backend.suspend()
    node.ask(kinds.PUT, pb.PutRequest(key=b"a"), Call(cert="app"))
    node.ask(kinds.TXN, pb.TxnRequest(success=[ops.put(key, "") for key in "bcd"]))
    node.ask(kinds.PUT, pb.PutRequest(key=b"e"))
    written = [line for line in node.lines() if "op" in line]
    node.files.close()
    node.components.close()
    lines = node.path.read_bytes().splitlines(keepends=True)
    node.path.write_bytes(b"".join(lines[: before + kept]) + b'{"v":1,"time":"20')
    again = Audited(node.path, node.disk)
    assert [line for line in again.lines() if "op" in line] == written
    assert [line["event"] for line in again.lines() if "event" in line] == ["start", "start"]


def test_audit_records_are_written_before_the_database_commits(node: Audited) -> None:
    node.put(b"k", b"")
    assert b'"key":"k"' not in node.path.read_bytes()
    node.server.applier.before_commit()
    assert b'"key":"k"' in node.path.read_bytes()


def test_running_without_audit_logging_is_reported_as_a_gap(node: Audited) -> None:
    node.put(b"a", b"")
    node.stop()
    node.files.close()
    plain = Node(node.disk).start()
    plain.put(b"b", b"")
    plain.put(b"c", b"")
    plain.stop()
    again = Audited(node.path, node.disk)
    again.audit.flush()
    (gap,) = search(again.files, AuditSearchRequest(key=b"b")).gaps
    assert (gap.first_revision, gap.last_revision) == (3, 4)


def test_search_distinguishes_records_from_before_a_data_directory_reset(node: Audited) -> None:
    for _ in range(5):
        node.put(b"k", b"")
    node.stop()
    node.files.close()
    fresh = Audited(node.path)
    fresh.put(b"k", b"")
    fresh.stop()
    fresh.files.close()
    again = Audited(node.path, fresh.disk)
    again.put(b"k", b"")
    again.audit.flush()
    found = search(again.files, AuditSearchRequest(key=b"k")).records
    assert [(each.history, each.revision) for each in found] == [(0, 3), (0, 2), *[(1, r) for r in range(6, 1, -1)]]


def test_record_and_skip_rules_filter_the_audit_log(tmp_path: Path) -> None:
    node = Audited(tmp_path / "log", rules="record user=admin; skip prefix=/e/\n skip method=DeleteRange")
    for cert in ("admin", "app"):
        node.ask(kinds.PUT, pb.PutRequest(key=b"/e/1"), Call(cert=cert))
        node.ask(kinds.TXN, pb.TxnRequest(success=[ops.put("/e/2", ""), ops.put("/f", "")]), Call(cert=cert))
        node.ask(kinds.DELETE_RANGE, pb.DeleteRangeRequest(key=b"/f"), Call(cert=cert))
    assert node.table("cert", "key") == [*[("admin", key) for key in ("/e/1", "/e/2", "/f", "/f")], ("app", "/f")]


@pytest.mark.parametrize(
    ("rules", "key", "end", "recorded"),
    [
        ("skip prefix=/e/", b"/e/", b"/e0", False),
        ("skip prefix=/e/", b"/e/a", b"/e/b", False),
        ("skip prefix=/e/", b"/e/", b"/f", True),
        ("skip prefix=/e/", b"/e/", b"\0", True),
        ("skip prefix=/e/", b"", b"", True),
        ("record prefix=/s/; skip", b"/", b"0", True),
        ("record prefix=/s/; skip", b"/a", b"\0", True),
        ("record prefix=/s/; skip", b"/a", b"/s/", False),
        ("record prefix=/s/; skip", b"/t", b"\0", False),
        ("skip prefix='/a b;#c'\r\n", b"/a b;#c/1", b"", False),
    ],
)
def test_range_delete_is_skipped_only_if_skip_rules_cover_the_whole_range(
    rules: str, key: bytes, end: bytes, recorded: bool
) -> None:
    assert is_selected(parse_rules(rules), "DeleteRange", "", None, key, end) is recorded


@pytest.mark.parametrize(
    ("rules", "text"),
    [
        ("ignore prefix=/a", 'rule 1 .*begins with "record" or "skip"'),
        ("skip user=a; skip prefix=", "rule 2 .*is not prefix=PREFIX"),
        ("skip prefix=/a skip prefix=/b", '"skip" is not prefix=PREFIX'),
        ("record method=Range", "reads never are"),
        ("skip user=a user=b", "given twice"),
        ("skip; record user=a", "never reached"),
        ("skip prefix='/a", "quote is not closed"),
    ],
)
def test_invalid_rule_gives_a_specific_error(rules: str, text: str) -> None:
    with pytest.raises(ValueError, match=text):
        parse_rules(rules)


@pytest.mark.parametrize(
    ("rules", "text"),
    [
        ("record prefix=/a/,/b/; skip", 'including ","'),
        ("record prefix=/a/*; skip", 'including "*"'),
        ("record prefix=^/a/; skip", 'including "^"'),
        ("record prefix=\u201c/a/\u201d; skip", "matched literally"),
        ("skip user=alice,bob", "one rule for each user"),
        ("record prefix=/a/ method=Compact; skip", "never matches"),
        ("skip prefix=/a/; record prefix=/a/b/ method=Put", "rule 2 is hidden by rule 1"),
    ],
)
def test_misleading_rule_is_accepted_with_a_warning(rules: str, text: str) -> None:
    (warning,) = rule_warnings(parse_rules(rules))
    assert text in warning


def test_ordinary_rules_give_no_warning() -> None:
    rules = "record user=system:a@b.c; skip prefix='/é x/' method=Put,Txn; record prefix='/é x/'; skip"
    assert rule_warnings(parse_rules(rules)) == []


def test_timestamp_encoder_handles_out_of_order_times() -> None:
    clock = Clock()
    for unix_ms, text in ((1_000_000_000_999, "40.999"), (1_000_000_001_000, "41.000"), (1_000_000_000_007, "40.007")):
        assert json.loads(clock.stamp(unix_ms) + b"}")["time"] == f"2001-09-09T01:46:{text}Z"
