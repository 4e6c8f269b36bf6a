"""Local S3 servers for the backup tests: a real MinIO server, and the S3 mock moto with fault injection."""

import os
import shutil
import socket
import ssl
import subprocess
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest
from werkzeug.serving import WSGIRequestHandler, make_server
from werkzeug.wrappers import Request, Response

from tests.support.oracle import CACHE
from tests.support.ports import free_port
from tests.support.waiting import until

KEY_ID, SECRET = "test-key-id", "test-secret-0123456789"
MINIO = CACHE / "minio/bin/minio"

Fault = Callable[[Request, Callable[[], Response]], Response]
"""Gets a request and a function that passes it to the store, and returns the response."""


def use_dummy_credentials(monkeypatch: pytest.MonkeyPatch) -> None:
    """Set dummy AWS credentials and clear proxy settings, so that tests use no real account or remote host."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "AZURE_", "GOOGLE_")) or name.upper().endswith("_PROXY"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", KEY_ID)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
    monkeypatch.setenv("AWS_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)


class S3:
    """A running S3 server."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint = endpoint
        self._client: Any = None

    @property
    def client(self) -> Any:
        """A botocore client, to inspect the bucket independently of the code under test."""
        import botocore.session

        self._client = self._client or botocore.session.Session().create_client(
            "s3", "us-east-1", endpoint_url=self.endpoint, aws_access_key_id=KEY_ID, aws_secret_access_key=SECRET
        )
        return self._client

    def new_bucket(self, **settings: object) -> str:
        name = f"test-{uuid.uuid4().hex}"
        self.client.create_bucket(Bucket=name, **settings)
        return name

    def url(self, bucket: str, prefix: str = "etcd") -> str:
        return f"s3://{bucket}/{prefix}?endpoint={self.endpoint}"

    def keys(self, bucket: str) -> list[str]:
        return [each["Key"] for each in self.client.list_objects_v2(Bucket=bucket).get("Contents", [])]


@contextmanager
def running_minio(folder: Path, host: str = "127.0.0.1") -> Iterator[S3]:
    """Start MinIO, or skip the test."""
    program = (
        shutil.which(MINIO) or shutil.which("minio") or pytest.skip("MinIO is not installed; `make minio` does it")
    )
    address, log_path = f"{host}:{free_port()}", folder / "log"
    env = {"HOME": str(folder), "MINIO_ROOT_USER": KEY_ID, "MINIO_ROOT_PASSWORD": SECRET}
    # MINIO_CI_CD makes MinIO reserve less memory.
    env |= {"MINIO_BROWSER": "off", "MINIO_UPDATE": "off", "MINIO_CI_CD": "on"}
    with log_path.open("wb") as log:
        command = [program, "server", "--quiet", f"--address={address}", str(folder / "data")]
        process = subprocess.Popen(command, stdout=log, stderr=log, env=env)

    def ready() -> bool:
        assert process.poll() is None, log_path.read_text()
        with suppress(OSError), urlopen(f"http://{address}/minio/health/cluster", timeout=5):
            return True
        return False

    try:
        until(ready, 60, log_path.read_text)
        yield S3(f"http://{address}")
    finally:
        process.kill()
        process.wait()


class FaultyS3(S3):
    """A mock S3 server (moto) that passes every request through the `fault` hook. It accepts any credentials."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        from moto.server import create_backend_app  # imported late, because every worker collects this module

        self.fault: Fault | None = None
        self.requests: list[Request] = []
        self._moto = create_backend_app("s3")
        self._lock = threading.Lock()  # moto is not thread-safe
        self._server = make_server("127.0.0.1", free_port(), self._serve, True, request_handler=_Quiet, ssl_context=tls)
        super().__init__(f"http{'s' if tls else ''}://127.0.0.1:{self._server.port}")
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()

    def _serve(self, environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
        def forward() -> Response:
            with self._lock:
                return Response.from_app(self._moto, environ, buffered=True)

        request, fault = Request(environ, populate_request=False), self.fault
        self.requests.append(request)
        return (fault(request, forward) if fault else forward())(environ, start_response)

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()


class _Quiet(WSGIRequestHandler):
    def log(self, *_: object) -> None: ...


def refuse(status: int, code: str, more: str = "", message: str = "Injected.") -> Fault:
    """Return a fault that responds with an S3 error."""

    def fault(request: Request, _: Callable[[], Response]) -> Response:
        request.get_data()
        return Response(f"<Error><Code>{code}</Code><Message>{message}</Message>{more}</Error>", status)

    return fault


def lose_response(request: Request, forward: Callable[[], Response]) -> Response:
    """Apply the request, and close the connection without a response."""
    response = forward()
    request.environ["werkzeug.socket"].shutdown(socket.SHUT_RDWR)
    return response


def stall(seconds: float, in_body: bool) -> Fault:
    """Return a fault that applies the request, and then is silent before the response or within its body."""

    def fault(_: Request, forward: Callable[[], Response]) -> Response:
        def body(data: bytes) -> Iterator[bytes]:
            if in_body:
                yield data[:1]
            time.sleep(seconds)

        response = forward()
        response.response = body(response.get_data())
        return response

    return fault


def cut_off(size: int) -> Fault:
    """Return a fault that closes the connection after `size` bytes of the body."""

    def fault(_: Request, forward: Callable[[], Response]) -> Response:
        response = forward()
        # Truncate only the body. The Content-Length header still announces the full size.
        response.response = [response.get_data()[:size]]
        return response

    return fault


def limited(fault: Fault, times: int, wanted: Callable[[Request], bool] = bool) -> Fault:
    """Return a fault that affects only the first `times` requests that match `wanted`."""
    left = iter(range(times, 0, -1))
    return lambda request, forward: fault(request, forward) if wanted(request) and next(left, 0) else forward()
