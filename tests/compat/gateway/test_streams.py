"""Streaming calls through the JSON gateway, with request bodies that are sent at once or in chunks."""

import base64
import hashlib
import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.compat.gateway.client import ChunkedRequest, GatewayClient, expect
from tests.compat.gateway.recorded import b64, of, put
from tests.support.waiting import until

pytestmark = pytest.mark.process


def post(gateway: GatewayClient, path: str, body: str) -> dict[str, Any]:
    response = gateway.ask("POST", path, body.encode(), {})
    assert response.status == 200, response
    return dict(json.loads(response.body))


@contextmanager
def stream(gateway: GatewayClient, body: str) -> Iterator[ChunkedRequest]:
    """Open a watch stream and send its complete request body."""
    watch = gateway.open("/v3/watch")
    watch.send(body.encode())
    watch.end()
    yield watch
    watch.close()


@pytest.mark.tier("ci")
def test_watch_sends_one_line_per_response(gateway: GatewayClient) -> None:
    request = of(create_request={"key": b64("w"), "range_end": b64("x"), "prev_kv": True})
    with stream(gateway, request) as watch:
        responses = {"created": watch.line()}
        for name, path, body in (
            ("put", "/v3/kv/put", put("w1", "a")),
            ("put again", "/v3/kv/put", put("w1", "b")),
            ("delete", "/v3/kv/deleterange", of(key=b64("w1"))),
            ("txn", "/v3/kv/txn", of(success=[{"request_put": {"key": b64(key)}} for key in ("w2", "w3")])),
        ):
            post(gateway, path, body)
            responses[name] = watch.line()
    expect(gateway, "watch", responses)


@pytest.mark.tier("ci")
def test_watch_accepts_several_requests_in_one_http_body(gateway: GatewayClient) -> None:
    body = (
        of(create_request={"key": b64("a"), "watch_id": "7"})
        + of(create_request={"key": b64("b"), "watch_id": 7})
        + "\n"
        + of(progress_request={})
        + of(cancel_request={"watch_id": 7})
        + of(cancel_request={"watch_id": "99"})
        + of(createRequest={"key": b64("c"), "filters": ["NOPUT", 1], "start_revision": "1000"})
    )
    with stream(gateway, body) as watch:
        lines = sorted(watch.line() for _ in range(5))  # Sort the responses, because upstream sends them in any order.
    expect(gateway, "requests in one body", {"lines": lines})


@pytest.mark.tier("ci")
def test_watch_of_compacted_revision_gets_cancel_response(gateway: GatewayClient) -> None:
    for number in range(5):
        post(gateway, "/v3/kv/put", put("c", str(number)))
    revision = post(gateway, "/v3/kv/range", of(key=b64("c")))["header"]["revision"]
    post(gateway, "/v3/kv/compaction", of(revision=revision))
    with stream(gateway, of(create_request={"key": b64("c"), "start_revision": 1})) as watch:
        expect(gateway, "watch of a compacted revision", {"created": watch.line(), "canceled": watch.line()})


@pytest.mark.tier("ci")
def test_watch_accepts_request_chunks_while_it_sends_events(gateway: GatewayClient) -> None:
    if gateway.member.kind != "quorate":
        pytest.skip("upstream streams in both directions only over HTTP/2")
    watch = ChunkedRequest(gateway, "/v3/watch")
    for piece in (b'{"create_requ', b'est":{"key":"cA=', b'=","watch_id":"3"}}', b' {"create_request":{"key":"cQ=="'):
        watch.send(piece)
    assert '"watch_id":"3","created":true' in watch.line()
    post(gateway, "/v3/kv/put", put("p", "1"))
    assert '"watch_id":"3","events":[{"kv":{"key":"cA=="' in watch.line()
    watch.send(b"}}")
    assert '"created":true' in watch.line()
    watch.send(of(cancel_request={"watch_id": 3}).encode())
    assert '"watch_id":"3","canceled":true' in watch.line()
    watch.end()
    post(gateway, "/v3/kv/put", put("q", "1"))
    assert '"events":[{"kv":{"key":"cQ=="' in watch.line()
    watch.close()


@pytest.mark.tier("ci")
def test_client_disconnect_closes_its_watch_stream(gateway: GatewayClient) -> None:
    with stream(gateway, of(create_request={"key": b64("gone")})) as watch:
        watch.line()
        before = _streams(gateway)
    until(lambda: _streams(gateway) < before, why="the stream is still there")


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/v3/election/observe", of(name=b64("nobody"))),
        ("/v3/lock/lock", of(name=b64("held"))),
        ("/v3/election/campaign", of(name=b64("held"), value=b64("v"))),
    ],
)
def test_client_disconnect_cancels_waiting_lock_or_election_call(gateway: GatewayClient, path: str, body: str) -> None:
    held = post(gateway, "/v3/lock/lock", of(name=b64("held")))["key"]
    before = _streams(gateway)
    head = f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    with socket.create_connection(("127.0.0.1", gateway.member.client_port), 20) as plain:
        plain.sendall((head + body).encode())
        until(lambda: _streams(gateway) > before, why="the call does not wait")
    until(lambda: _streams(gateway) == before, why="the call still waits")
    prefix = of(key=b64("held/"), range_end=b64("held0"))
    until(lambda: post(gateway, "/v3/kv/range", prefix)["count"] == "1", why="the waiter's key was not deleted")
    post(gateway, "/v3/lock/unlock", of(key=held))


def _streams(gateway: GatewayClient) -> int:
    return int(gateway.member.metric("etcd_debugging_mvcc_watch_stream_total"))


def test_server_keeps_serving_after_truncated_request_body(gateway: GatewayClient) -> None:
    post(gateway, "/v3/kv/put", put("half", "1"))
    for path in ("/v3/watch", "/v3/kv/put"):
        with socket.create_connection(("127.0.0.1", gateway.member.client_port), 20) as plain:
            head = f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n"
            plain.sendall(head.encode() + b'{"create_request":{"key"')
    assert post(gateway, "/v3/kv/range", of(key=b64("half")))["count"] == "1"


def test_snapshot_is_streamed_as_json_lines_with_valid_checksum(gateway: GatewayClient) -> None:
    until(lambda: "storageVersion" in post(gateway, "/v3/maintenance/status", "{}"), why="the file has no version")
    response = gateway.ask("POST", "/v3/maintenance/snapshot", b"{}", {})
    assert response.status == 200
    assert response.body.endswith(b"}}\n")
    lines = [json.loads(line)["result"] for line in response.body.splitlines()]
    file = b"".join(base64.b64decode(line["blob"]) for line in lines)
    assert hashlib.sha256(file[:-32]).digest() == file[-32:]
    assert int(lines[0].get("remaining_bytes", 0)) + len(base64.b64decode(lines[0]["blob"])) == len(file) - 32
    comparable = {"headers": gateway.comparable(response)[:3], "first": sorted(lines[0]), "last": sorted(lines[-1])}
    expect(gateway, "snapshot", comparable)
