"""An exception while responding to a client ends only that call. The member and other calls continue."""

from collections.abc import Callable

import pytest

from quorate import errors
from quorate.errors import CorruptError, RpcError, storage_error
from quorate.proto.rpc_pb2 import CompactionRequest, LeaseGrantRequest, PutRequest, RangeRequest, TxnRequest
from quorate.server.shared.entry import COMPACTION, PUT
from tests.support.node import Answer, Node


class RaisingCompletion(Answer):
    """A completion callback that raises an exception when it receives a response or an error."""

    def __init__(self, exception: Exception | None = None) -> None:
        super().__init__()
        self.exception = exception or ValueError("cannot send the response")
        self.caught: list[Exception] = []

    def complete(self, response: bytes) -> None:
        raise self.exception

    def fail(self, error: RpcError) -> None:
        raise self.exception

    def on_exception(self, error: Exception) -> None:
        self.caught.append(error)


def put(node: Node, done: Answer) -> None:
    request = PutRequest(key=b"k", value=b"v")
    node.server.proposer.submit(PUT, request, request.SerializeToString(), done)


def physical_compaction(node: Node, done: Answer) -> None:
    request = CompactionRequest(revision=node.server.store.current_rev, physical=True)
    node.server.proposer.submit(COMPACTION, request, request.SerializeToString(), done)


def invalid_grant(node: Node, done: Answer) -> None:
    request = LeaseGrantRequest(ID=7, TTL=10**11)
    node.server.leasing.grant(request, request.SerializeToString(), done)


def read(node: Node, done: Answer) -> None:
    node.server.reads.wait(RangeRequest(key=b"k"), done, None)


def read_txn(node: Node, done: Answer) -> None:
    node.server.reads.wait(TxnRequest(), done, None)


@pytest.mark.parametrize(
    "send", [put, physical_compaction, invalid_grant, read, read_txn], ids=lambda send: send.__name__
)
def test_exception_while_responding_does_not_affect_other_calls(send: Callable[[Node, Answer], None]) -> None:
    node = Node().start()
    node.put(b"k", b"v")
    first, raising, last = Answer(), RaisingCompletion(), Answer()
    put(node, first)
    send(node, raising)
    put(node, last)
    node.loop.run_until(lambda: first.done and last.done and bool(raising.caught))
    assert raising.caught == [raising.exception]
    assert node.range(b"k").count == 1


def test_all_pending_calls_are_failed_even_if_one_callback_raises() -> None:
    node = Node().start()
    raising, others = RaisingCompletion(), (Answer(), Answer())
    for send, other in zip((put, read), others, strict=True):
        send(node, raising)
        send(node, other)
    node.server._fail_all(errors.STOPPED)
    assert len(raising.caught) == 2
    assert [other.error for other in others] == [errors.STOPPED] * 2


def test_callback_exception_is_reported_to_its_own_call() -> None:
    def callback(text: str) -> None:
        raise ValueError(text)

    raising = RaisingCompletion()
    raising.guarded(callback)("once")
    assert [str(error) for error in raising.caught] == ["once"]


@pytest.mark.parametrize("exception", [CorruptError("db", 4096, "bad page"), storage_error(OSError("no space"))])
def test_storage_and_corruption_errors_stop_the_member(exception: Exception) -> None:
    node = Node().start()
    put(node, RaisingCompletion(exception))
    while node.loop.step():
        pass
    assert node.loop.fatal_error is exception


@pytest.mark.parametrize(
    "send", [put, physical_compaction, invalid_grant, read, read_txn], ids=lambda send: send.__name__
)
def test_an_os_error_that_is_not_from_storage_ends_only_the_call(send: Callable[[Node, Answer], None]) -> None:
    node = Node().start()
    node.put(b"k", b"v")
    raising = RaisingCompletion(BrokenPipeError())
    send(node, raising)
    node.loop.run_until(lambda: bool(raising.caught))
    assert raising.caught == [raising.exception]
    assert node.get(b"k") == b"v"
