"""How the gateway interprets the request line and headers, such as timeouts."""

import pytest

from quorate.errors import RpcError
from quorate.gateway.head import timeout_of
from quorate.wire.web import HttpRequest


def request(target: bytes = b"/", timeout: bytes = b"") -> HttpRequest:
    return HttpRequest(b"POST", target, [(b"grpc-timeout", timeout)] if timeout else [], "x:1", b"1.1")


@pytest.mark.parametrize("target", [b"/v3/kv/range?a=b", b"http://host:1/v3/kv/range", b"HTTPS://host/v3/kv/range?a"])
def test_path_is_extracted_from_relative_or_absolute_request_target(target: bytes) -> None:
    assert request(target).path() == b"/v3/kv/range"


def test_grpc_timeout_header_is_parsed() -> None:
    assert timeout_of(request()) is None
    assert timeout_of(request(timeout=b"15m")) == 15_000_000
    assert timeout_of(request(timeout=b"-0001S")) == -1_000_000_000


@pytest.mark.parametrize("timeout", [b"S", b"1", b"1x", b"1.5S", b"9" * 5000 + b"S", b"\xb2S"])
def test_invalid_grpc_timeout_header_is_rejected(timeout: bytes) -> None:
    with pytest.raises(RpcError, match="invalid grpc-timeout"):
        timeout_of(request(timeout=timeout))
