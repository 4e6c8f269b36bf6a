"""A client's headers cannot take tracing down."""

from unittest.mock import Mock

import pytest

from quorate.runtime.tracing import Tracing
from tests.support.fakes.loop import FakeLoop


@pytest.mark.parametrize("port", [b"\xb2", b"1" * 5000], ids=["superscript", "long"])
def test_an_invalid_port_in_the_authority_is_left_out_of_the_span(port: bytes) -> None:
    tracer = Mock()
    tracing = Tracing(tracer, Mock(), Mock(), FakeLoop().supervisor)
    tracing.began(Mock(metadata={b":authority": b"host:" + port}.get), Mock(path=b"/etcdserverpb.KV/Put"))
    assert "server.port" not in tracer.start_span.call_args.args[-1]
