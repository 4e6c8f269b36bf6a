"""How an etcdctl call ends when the process is paused or a member hangs."""

import socket
import time

import pytest

from quorate.cli.etcdctl.session import CallError, Session
from quorate.client import kv_codec
from quorate.client.direct import DirectConnection
from quorate.client.policy import client_limits
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.testing import EmbeddedMember
from quorate.wire import frames


def test_deadline_that_passes_while_process_is_paused_reports_deadline_exceeded(
    etcd: EmbeddedMember, monkeypatch: pytest.MonkeyPatch
) -> None:
    """When the process resumes, it reads the server's stream reset before it notices that its deadline has passed."""

    def pump(conn: DirectConnection, until_s: float) -> None:
        time.sleep(max(until_s - time.monotonic(), 0) + 0.1)
        conn.http.receive(frames.rst_stream(1, frames.CANCEL))

    session = Session([etcd.endpoint], None, False, 30, client_limits())
    session.connection(None)
    monkeypatch.setattr(DirectConnection, "pump", pump)
    with pytest.raises(CallError) as caught:
        session.call(kv_codec.RANGE, pb.RangeRequest(key=b"k"), 0.1)
    assert caught.value.text == "context deadline exceeded"
    monkeypatch.undo()
    session.close()


def test_call_skips_hung_endpoint_without_waiting_for_dial_timeout(etcd: EmbeddedMember) -> None:
    """The first endpoint accepts connections but never responds."""
    with socket.create_server(("127.0.0.1", 0)) as hung:
        endpoints = [f"127.0.0.1:{hung.getsockname()[1]}", etcd.endpoint]
        session = Session(endpoints, None, False, 600, client_limits())
        session.call(kv_codec.RANGE, pb.RangeRequest(key=b"k"), 60)
        session.close()


def test_dial_that_the_deadline_cuts_short_does_not_hide_the_earlier_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def connect(_session: Session, _endpoint: str, until_s: float, attempt: int) -> None:
        if not attempt:
            raise ConnectionRefusedError
        time.sleep(max(until_s - time.monotonic(), 0))
        raise TimeoutError

    monkeypatch.setattr(Session, "_connect", connect)
    session = Session(["a:1", "b:1"], None, False, 30, client_limits())
    with pytest.raises(RpcError, match="deadline"):
        session.connection(time.monotonic() + 0.2)
    assert isinstance(session.dial_error, ConnectionRefusedError)
