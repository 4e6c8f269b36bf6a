"""Tests Quorate's HTTP/2 server with the `nghttp` client, and Quorate's HTTP/2 client with the `nghttpd` server."""

import asyncio
import re
import shutil
import subprocess
import time

import pytest

from quorate.runtime.loop import UvLoop
from tests.e2e.runtime.connector import Connector
from tests.e2e.runtime.echo_server import EchoServer, Result
from tests.support.ports import free_port
from tests.support.wire import grpc_message

GRPC = ["-H", "content-type: application/grpc", "-H", "te: trailers"]
needs_client = pytest.mark.skipif(shutil.which("nghttp") is None, reason="nghttp is not installed (nghttp2-client)")
needs_server = pytest.mark.skipif(shutil.which("nghttpd") is None, reason="nghttpd is not installed (nghttp2-server)")


@pytest.fixture(scope="module")
def echo():
    made = EchoServer()
    yield made
    made.close()


def nghttp(*args: str) -> str:
    """Run nghttp, and return its log of sent and received frames."""
    done = subprocess.run(
        ["nghttp", "-nv", "--timeout=20", *args], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr
    return re.sub(r"\x1b\[[0-9;]*m", "", done.stdout)


@needs_client
@pytest.mark.parametrize(
    "options",
    [
        [],
        ["--padding=200"],
        ["--continuation"],
        ["--header-table-size=0"],
        ["--header-table-size=65536", "--header-table-size=100"],
        ["--window-bits=1", "--connection-window-bits=5"],
        ["--no-dep"],
        ["--trailer=x-late: y"],
        ["--multiply=100", "--max-concurrent-streams=7"],
    ],
    ids=lambda options: " ".join(options) or "plain",
)
def test_grpc_calls_succeed_with_unusual_nghttp_options(echo, tmp_path, options):
    body = tmp_path / "body"
    # Use a smaller message if the flow-control window is one byte, because each byte then costs a round trip.
    repeats = 100 if "--window-bits=1" in options else 5000
    body.write_bytes(grpc_message(b"hello" * repeats))
    before = echo.router.methods[b"/test.Echo/Unary"].handled[0]
    # With --continuation, nghttp adds very large headers to force a CONTINUATION frame. The server must accept them.
    log = nghttp("-d", str(body), *GRPC, *options, f"http://{echo.target}/test.Echo/Unary")
    count = 100 if "--multiply=100" in options else 1
    assert log.count(":status: 200") == count
    assert log.count("grpc-status: 0") == count
    assert echo.router.methods[b"/test.Echo/Unary"].handled[0] - before == count
    received = sum(map(int, re.findall(r"recv DATA frame <length=(\d+)", log)))
    assert received == count * (5 * repeats + 5)
    assert "RST_STREAM" not in log
    assert not re.search(r"recv GOAWAY frame(?s:.*?)error_code=(?!NO_ERROR)", log)


@needs_client
def test_large_response_passes_through_small_flow_control_window(echo):
    log = nghttp("--window-bits=14", "--connection-window-bits=15", f"http://{echo.target}/flood")
    lengths = [int(found) for found in re.findall(r"recv DATA frame <length=(\d+)", log)]
    assert sum(lengths) == 20_000_000
    assert max(lengths) <= 16384


@pytest.mark.tier("ci")
@needs_client
def test_nghttp_upload_with_expect_continue_succeeds(echo, tmp_path):
    body = tmp_path / "body"
    body.write_bytes(b"x" * 1_000_000)
    log = nghttp("-d", str(body), "--expect-continue", f"http://{echo.target}/upload")
    assert ":status: 200" in log
    assert "RST_STREAM" not in log


@pytest.fixture
def nghttpd(tmp_path):
    """A function that starts nghttpd as an echo server, with grpc-status 0 in the trailers."""
    processes = []

    def start(*args: str) -> int:
        port = free_port()
        command = ["nghttpd", "--no-tls", "-a", "127.0.0.1", "-d", str(tmp_path), "--echo-upload", *args]
        processes.append(subprocess.Popen([*command, "--trailer=grpc-status: 0", str(port)], stdout=subprocess.DEVNULL))
        return port

    yield start
    for process in processes:
        process.kill()
        process.wait()


async def connect(connector: Connector, port: int):
    end = time.monotonic() + 20
    while True:
        try:
            return await connector.connect("127.0.0.1", port)
        except OSError:
            assert time.monotonic() < end
            await asyncio.sleep(0.02)


@pytest.mark.tier("ci")
@needs_server
@pytest.mark.parametrize(
    "options",
    [
        [],
        ["--padding=100"],
        ["--window-bits=1", "--connection-window-bits=2"],
        ["--max-concurrent-streams=3"],
        ["--header-table-size=0", "--encoder-header-table-size=0"],
        ["--encoder-header-table-size=65536"],
    ],
    ids=lambda options: " ".join(options) or "plain",
)
def test_quorate_client_connection_works_with_nghttpd(nghttpd, options):
    port = nghttpd(*options)
    size = 20 if any("window" in word for word in options) else 200_000
    loop = UvLoop()

    async def talk():
        connector = Connector(loop)
        conn = await connect(connector, port)
        results = [Result(conn, "Unary", [bytes([65 + number]) * size]) for number in range(20)]
        empty = Result(conn, "Unary", [b""])
        outcomes = await asyncio.wait_for(asyncio.gather(*[one.done for one in [*results, empty]]), 30)
        connector.close()
        return results, empty, outcomes

    try:
        results, empty, outcomes = loop.aio.run_until_complete(talk())
    finally:
        loop.close()
    assert outcomes == [(0, "")] * 21
    assert [one.messages for one in results] == [[bytes([65 + number]) * size] for number in range(20)]
    assert empty.messages == [b""]
