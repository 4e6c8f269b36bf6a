"""Streams through the gateway: watches, keepalives, snapshots, observers; bodies sent whole and in pieces."""

from __future__ import annotations

import base64
import hashlib
import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.compat.gateway.recorded import b64, of, put
from tests.compat.gateway.side import Conversation, Side, expect
from tests.support.waiting import until

pytestmark = pytest.mark.process


def do(side: Side, path: str, body: str) -> dict[str, Any]:
    answer = side.ask("POST", path, body.encode(), {})
    assert answer.status == 200, answer
    return dict(json.loads(answer.body))


@contextmanager
def stream(side: Side, body: str) -> Iterator[Conversation]:
    """Ask for a watch with a whole body."""
    talk = side.open("/v3/watch")
    talk.send(body.encode())
    talk.end()
    yield talk
    talk.close()


def test_watch_sends_a_line_an_event(side: Side) -> None:
    request = of(create_request={"key": b64("w"), "range_end": b64("x"), "prev_kv": True})
    with stream(side, request) as talk:
        answers = {"created": talk.line()}
        for name, path, body in (
            ("put", "/v3/kv/put", put("w1", "a")),
            ("put again", "/v3/kv/put", put("w1", "b")),
            ("delete", "/v3/kv/deleterange", of(key=b64("w1"))),
            ("txn", "/v3/kv/txn", of(success=[{"request_put": {"key": b64(key)}} for key in ("w2", "w3")])),
        ):
            do(side, path, body)
            answers[name] = talk.line()
    expect(side, "watch", answers)


def test_watch_takes_several_requests_from_one_body(side: Side) -> None:
    body = (
        of(create_request={"key": b64("a"), "watch_id": "7"})
        + of(create_request={"key": b64("b"), "watch_id": 7})
        + "\n"
        + of(progress_request={})
        + of(cancel_request={"watch_id": 7})
        + of(cancel_request={"watch_id": "99"})
        + of(createRequest={"key": b64("c"), "filters": ["NOPUT", 1], "start_revision": "1000"})
    )
    with stream(side, body) as talk:
        lines = sorted(talk.line() for _ in range(5))  # all responses: upstream etcd sends them in any order
    expect(side, "requests in one body", {"lines": lines})


def test_watch_of_a_compacted_revision_ends_in_words(side: Side) -> None:
    for number in range(5):
        do(side, "/v3/kv/put", put("c", str(number)))
    revision = do(side, "/v3/kv/range", of(key=b64("c")))["header"]["revision"]
    do(side, "/v3/kv/compaction", of(revision=revision))
    with stream(side, of(create_request={"key": b64("c"), "start_revision": 1})) as talk:
        expect(side, "watch of a compacted revision", {"created": talk.line(), "canceled": talk.line()})


def test_requests_come_in_pieces_while_events_go_out(side: Side) -> None:
    if side.member.kind != "quorate":
        pytest.skip("real etcd answers before the body has ended over HTTP/2 alone")
    talk = Conversation(side, "/v3/watch")
    for piece in (b'{"create_requ', b'est":{"key":"cA=', b'=","watch_id":"3"}}', b' {"create_request":{"key":"cQ=="'):
        talk.send(piece)
    assert '"watch_id":"3","created":true' in talk.line()
    do(side, "/v3/kv/put", put("p", "1"))
    assert '"watch_id":"3","events":[{"kv":{"key":"cA=="' in talk.line()
    talk.send(b"}}")
    assert '"created":true' in talk.line()
    talk.send(of(cancel_request={"watch_id": 3}).encode())
    assert '"watch_id":"3","canceled":true' in talk.line()
    talk.end()
    do(side, "/v3/kv/put", put("q", "1"))
    assert '"events":[{"kv":{"key":"cQ=="' in talk.line()
    talk.close()


def test_a_client_that_hangs_up_leaves_no_watch_behind(side: Side) -> None:
    with stream(side, of(create_request={"key": b64("gone")})) as talk:
        talk.line()
        before = _streams(side)
    until(lambda: _streams(side) < before, why="the stream is still there")


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v3/election/observe", of(name=b64("nobody"))),
        ("/v3/lock/lock", of(name=b64("held"))),
        ("/v3/election/campaign", of(name=b64("held"), value=b64("v"))),
    ],
)
def test_a_client_that_hangs_up_before_its_answer_is_missed(side: Side, path: str, body: str) -> None:
    held = do(side, "/v3/lock/lock", of(name=b64("held")))["key"]
    before = _streams(side)
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    with socket.create_connection(("127.0.0.1", side.member.client_port), 20) as plain:
        plain.sendall((head + body).encode())
        until(lambda: _streams(side) > before, why="the call does not wait")
    until(lambda: _streams(side) == before, why="the call still waits")
    prefix = of(key=b64("held/"), range_end=b64("held0"))
    until(lambda: do(side, "/v3/kv/range", prefix)["count"] == "1", why="its key is still there")
    do(side, "/v3/lock/unlock", of(key=held))


def _streams(side: Side) -> int:
    return int(side.member.metric("etcd_debugging_mvcc_watch_stream_total"))


def test_half_of_a_body_and_silence(side: Side) -> None:
    """A request that breaks off is no request; the server goes on."""
    do(side, "/v3/kv/put", put("half", "1"))
    for path in ("/v3/watch", "/v3/kv/put"):
        with socket.create_connection(("127.0.0.1", side.member.client_port), 20) as plain:
            head = f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n"
            plain.sendall(head.encode() + b'{"create_request":{"key"')
    assert do(side, "/v3/kv/range", of(key=b64("half")))["count"] == "1"


def test_snapshot_is_lines_of_blobs(side: Side) -> None:
    until(lambda: "storageVersion" in do(side, "/v3/maintenance/status", "{}"), why="the file has no version")
    answer = side.ask("POST", "/v3/maintenance/snapshot", b"{}", {})
    assert answer.status == 200
    assert answer.body.endswith(b"}}\n")
    lines = [json.loads(line)["result"] for line in answer.body.splitlines()]
    file = b"".join(base64.b64decode(line["blob"]) for line in lines)
    assert hashlib.sha256(file[:-32]).digest() == file[-32:]
    assert int(lines[0].get("remaining_bytes", 0)) + len(base64.b64decode(lines[0]["blob"])) == len(file) - 32
    seen = {"headers": side.seen(answer)[:3], "first": sorted(lines[0]), "last": sorted(lines[-1])}
    expect(side, "snapshot", seen)
