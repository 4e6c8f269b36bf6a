"""An exception while responding to a client ends only that call. The member and other calls continue."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorate import errors
from quorate.errors import CorruptError, RpcError, storage_error
from quorate.proto.rpc_pb2 import CompactionRequest, LeaseGrantRequest, PutRequest, RangeRequest, TxnRequest
from quorate.server.shared.entry import COMPACTION, PUT
from tests.unit.server.world import Answer, Node


class Clumsy(Answer):
    """A client's end that cannot take what it is given."""

    def __init__(self, trouble: Exception | None = None) -> None:
        super().__init__()
        self.trouble = trouble or ValueError("cannot be told")
        self.broken: list[Exception] = []

    def complete(self, response: bytes) -> None:
        raise self.trouble

    def fail(self, error: RpcError) -> None:
        raise self.trouble

    def on_exception(self, error: Exception) -> None:
        self.broken.append(error)


def put(node: Node, done: Answer) -> None:
    request = PutRequest(key=b"k", value=b"v")
    node.server.proposer.submit(PUT, request, request.SerializeToString(), done)


def physical(node: Node, done: Answer) -> None:
    request = CompactionRequest(revision=node.server.store.current_rev, physical=True)
    node.server.proposer.submit(COMPACTION, request, request.SerializeToString(), done)


def refused(node: Node, done: Answer) -> None:
    request = LeaseGrantRequest(ID=7, TTL=10**11)
    node.server.leasing.grant(request, request.SerializeToString(), done)


def read(node: Node, done: Answer) -> None:
    node.server.reads.wait(RangeRequest(key=b"k"), done, None)


def read_txn(node: Node, done: Answer) -> None:
    node.server.reads.wait(TxnRequest(), done, None)


@pytest.mark.parametrize("ask", [put, physical, refused, read, read_txn], ids=lambda ask: ask.__name__)
def test_the_others_get_their_answers(ask: Callable[[Node, Answer], None]) -> None:
    node = Node().start()
    node.put(b"k", b"v")
    first, clumsy, last = Answer(), Clumsy(), Answer()
    put(node, first)
    ask(node, clumsy)
    put(node, last)
    node.loop.run_until(lambda: first.done and last.done and bool(clumsy.broken))
    assert clumsy.broken == [clumsy.trouble]
    assert node.range(b"k").count == 1


def test_who_has_waited_too_long_cannot_be_told_either() -> None:
    node = Node().start()
    clumsy, others = Clumsy(), (Answer(), Answer())
    for ask, other in zip((put, read), others, strict=True):
        ask(node, clumsy)
        ask(node, other)
    node.server._fail_all(errors.STOPPED)
    assert len(clumsy.broken) == 2
    assert [other.error for other in others] == [errors.STOPPED] * 2


def test_a_callback_breaks_its_own_call_alone() -> None:
    def callback(text: str) -> None:
        raise ValueError(text)

    clumsy = Clumsy()
    clumsy.guarded(callback)("once")
    assert [str(error) for error in clumsy.broken] == ["once"]


@pytest.mark.parametrize("trouble", [CorruptError("db", 4096, "bad page"), storage_error(OSError("no space"))])
def test_errors_of_disk_and_state_end_the_member(trouble: Exception) -> None:
    node = Node().start()
    put(node, Clumsy(trouble))
    while node.loop.step():
        pass
    assert node.loop.dead is trouble


@pytest.mark.parametrize("ask", [put, physical, refused, read, read_txn], ids=lambda ask: ask.__name__)
def test_an_os_error_that_is_not_from_storage_ends_only_the_call(ask: Callable[[Node, Answer], None]) -> None:
    node = Node().start()
    node.put(b"k", b"v")
    clumsy = Clumsy(BrokenPipeError())
    ask(node, clumsy)
    node.loop.run_until(lambda: bool(clumsy.broken))
    assert clumsy.broken == [clumsy.trouble]
    assert node.get(b"k") == b"v"
