"""Tests of the log lines for slow requests, such as requests to a member with a slow disk."""

import re

from quorate.errors import LEASE_NOT_FOUND, ROOT_USER_NOT_EXIST
from quorate.proto.rpc_pb2 import AuthUserAddRequest, Compare, PutRequest, RangeRequest, RequestOp, TxnRequest
from quorate.server.logs.prototext import loggable
from quorate.server.logs.slow_log import SlowLog
from quorate.server.shared import entry as kinds
from quorate.server.shared.stats import ServerStats
from tests.support.fakes.loop import MS, SECOND, FakeLoop, member_loop
from tests.unit.server.log_lines import Lines


def make() -> tuple[SlowLog, Lines, ServerStats, FakeLoop]:
    loop, log, stats = member_loop(), Lines(), ServerStats()
    return SlowLog(loop, log, 100 * MS, stats), log, stats, loop


def test_requests_are_logged_in_etcd_text_format_without_values() -> None:
    put = PutRequest(key=b'a"\n\x00\xff', value=b"secret", lease=-1, prev_kv=True)
    assert loggable(put) == 'key:"a\\"\\n\\000\\377" value_size:6 lease:-1 prev_kv:true '
    txn = TxnRequest(
        compare=[Compare(result=Compare.GREATER, target=Compare.VALUE, key=b"k", value=b"hidden")],
        success=[RequestOp(request_put=put), RequestOp(request_range=RangeRequest(key=b"r", limit=3))],
    )
    assert loggable(txn) == (
        'compare:<result:GREATER target:VALUE key:"k" value_size:6 > '
        'success:<request_put:<key:"a\\"\\n\\000\\377" value_size:6 lease:-1 prev_kv:true > '
        'request_range:{key:"r" limit:3}> failure:<>'
    )


def test_log_text_of_a_huge_request_is_truncated() -> None:
    """Every member formats the request for its log while applying it, so a long text would block the event loop."""
    long = b"\xc3\xa9" * 700_000
    octal, quoted = "\\303\\251" * 512, "é" * 512
    assert loggable(PutRequest(key=long, lease=5)) == f'key:"{octal}"... (1400000 bytes) lease:5 '
    assert loggable(RangeRequest(key=long)) == f'key:"{quoted}"... (1400000 bytes)'
    inner = TxnRequest(success=[RequestOp(request_range=RangeRequest(key=b"k"))] * 50_000)
    for txn in (
        inner,
        TxnRequest(failure=[RequestOp(request_txn=inner)] * 2),
        TxnRequest(compare=[Compare()] * 50_000),
        TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"k" * 1000))] * 1000),
    ):
        text = loggable(txn)
        assert text.endswith("...")
        assert 1000 < len(text) < 40_000
    slow, log, _, _ = make()
    slow.write(kinds.PUT, PutRequest(key=long), b"", 0, 0, SECOND)
    slow.entry(kinds.AUTH_USER_ADD, AuthUserAddRequest(name="n" * 1_400_000), b"", b"", ROOT_USER_NOT_EXIST, MS)
    assert [len(str(fields)) < 3000 for _, _, fields in log.lines] == [True, True]


def test_slow_and_failed_applies_are_logged_as_warnings() -> None:
    slow, log, stats, _ = make()
    request = PutRequest(key=b"k", value=b"v")
    data = kinds.entry_data(kinds.PUT, request.SerializeToString(), b"\xa2\x06\x02\x08\x05")
    slow.entry(kinds.PUT, request, data, b"123", None, 150 * MS)
    slow.entry(kinds.PUT, request, data, b"", LEASE_NOT_FOUND, MS)
    text = 'header:<ID:5> put:<key:"k" value_size:1 >'
    assert log.lines == [
        (
            "warn",
            "apply request took too long",
            {"took": "150ms", "expected-duration": "100ms", "prefix": "", "request": text, "response": "size:3"},
        ),
        (
            "warn",
            "failed to apply request",
            {"took": "1ms", "request": text, "response": "", "error": "lease not found"},
        ),
    ]
    assert stats.slow_apply_total == 1


def test_slow_write_and_slow_read_log_a_trace() -> None:
    slow, log, _, loop = make()
    slow.write(kinds.PUT, PutRequest(key=b"k", value=b"v"), b"1234", SECOND, SECOND + 140 * MS, SECOND + 150 * MS)
    level, message, fields = log.lines.pop()
    number = re.fullmatch(r"trace\[(\d+)\] put", message)
    assert level == "info"
    assert number
    assert list(fields) == ["detail", "duration", "start", "end", "steps", "step_count"]
    assert fields["detail"] == "{key:k; req_size:6; response_size:4; }"
    assert fields["duration"] == "150ms"
    assert fields["end"].time_ns - fields["start"].time_ns == 150 * MS
    assert fields["steps"] == [f"trace[{number[1]}] 'process raft request'  (duration: 140ms)"]
    loop.advance(10 * SECOND)
    now = loop.monotonic_ns()
    slow.read(RangeRequest(key=b"a", range_end=b"b"), 2, now - 300 * MS, now - 10 * MS)
    (_, text, warned), (_, trace, traced) = log.lines
    assert text == "apply request took too long"
    assert (warned["prefix"], warned["request"]) == ("read-only range ", 'key:"a" range_end:"b"')
    assert re.fullmatch(r"trace\[\d+\] range", trace)
    assert [step.partition("'")[2] for step in traced["steps"]] == [
        "agreement among raft nodes before linearized reading'  (duration: 290ms)"
    ]
