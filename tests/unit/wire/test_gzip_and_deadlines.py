"""Tests for gzip-compressed responses, and for calls whose deadline expires before the server handles them."""

import random

import pytest

from quorate import errors
from quorate.sched.limits import COMPRESSED_BYTES
from quorate.wire import grpc
from tests.support.wire import SECOND
from tests.unit.wire.peer import Peer, messages

EXPIRED = (errors.DEADLINE_EXCEEDED, "context deadline exceeded")


def hanging(peer: Peer):
    stream = peer.call(b"", "/test.Echo/Hang", grpc_encoding="gzip")
    return stream, peer.server.service.hanging[-1][0]


@pytest.mark.parametrize(("size", "flag"), [(0, 0), (1, 1), (COMPRESSED_BYTES, 1), (COMPRESSED_BYTES + 1, 0)])
def test_response_is_compressed_unless_empty_or_too_long(size, flag):
    peer = Peer()
    stream = peer.call(b"%d" % size, "/test.Echo/Big", grpc_encoding="gzip", grpc_timeout="1S")
    assert peer.headers[stream][b"grpc-encoding"] == b"gzip"
    assert messages(peer.data[stream]) == [(flag, b"x" * size)]
    assert peer.status(stream) == (0, "")


def test_response_written_in_parts_is_sent_as_one_gzip_message():
    peer = Peer()
    stream, call = hanging(peer)
    parts = [b"a" * 100_000, b"", random.Random(1).randbytes(COMPRESSED_BYTES + 99), b"end"]
    call.start_response(sum(map(len, parts)))
    for part in parts:
        call.send_part(part)
    call.end_response()
    peer.turn()
    assert messages(peer.data[stream]) == [(1, b"".join(parts))]
    assert peer.status(stream) == (0, "")
    assert peer.server.stats.unsent.used == 0


@pytest.mark.parametrize("canceled", [False, True])
def test_compressed_chunks_count_toward_memory_budget_until_the_call_ends(canceled):
    peer = Peer()
    stream, call = hanging(peer)
    call.start_response(100_000)
    call.send_part(random.Random(1).randbytes(50_000))
    assert peer.server.stats.unsent.used >= 50_000
    if canceled:
        peer.h2.reset_stream(stream)
    else:
        call.fail(errors.COMPACTED)
    peer.turn()
    assert peer.server.stats.unsent.used == 0
    assert stream not in peer.data
    assert canceled or peer.status(stream)[0] == errors.COMPACTED.code


@pytest.mark.parametrize("path", ["/test.Echo/Unary", "/test.Echo/Bidi"])
def test_call_with_a_timeout_of_zero_is_not_executed(path):
    peer = Peer()
    for timeout in ("0n", "0S"):
        assert peer.status(peer.call(b"x", path, grpc_timeout=timeout)) == EXPIRED
    assert peer.server.service.calls == []


@pytest.mark.parametrize("path", ["/test.Echo/Unary", "/test.Echo/Bidi"])
def test_message_that_arrives_after_the_deadline_is_not_executed(path):
    peer = Peer()
    stream = peer.open(path, grpc_timeout="1S")
    peer.turn()
    peer.server.clock.now_ns += SECOND
    peer.send(stream, b"late", end=True)
    peer.turn()
    assert peer.status(stream) == EXPIRED
    assert stream not in peer.data


def test_queued_call_is_not_executed_after_its_deadline():
    peer = Peer()
    late, timely = peer.open(grpc_timeout="1S"), peer.open(grpc_timeout="2S")
    peer.send(late, b"late", end=True)
    peer.send(timely, b"timely", end=True)
    # Pretend that the connection has used up its time slice, so that the server queues the two calls.
    peer.server.conn._late = True
    peer.feed(peer.h2.data_to_send())
    peer.server.clock.now_ns += SECOND
    # There is no output yet, but `take_output` starts the next event-loop iteration, which serves the queued calls.
    assert peer.server.conn.take_output() == b""
    peer.turn()
    assert (peer.status(late), peer.status(timely)) == (EXPIRED, (0, ""))
    assert len(peer.server.service.calls) == 1
    assert peer.server.stats.requests.used == 0


def test_only_a_write_that_was_never_proposed_is_marked() -> None:
    assert grpc.NOT_PROPOSED in grpc.trailers_block(errors.NEVER_PROPOSED)
    assert grpc.NOT_PROPOSED not in grpc.trailers_block(grpc.DEADLINE)
    assert grpc.status_fields(errors.NEVER_PROPOSED) == grpc.status_fields(grpc.DEADLINE)
