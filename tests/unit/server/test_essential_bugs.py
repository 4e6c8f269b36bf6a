"""Which code a bug has interrupted decides whether the member stops. This also runs with the compiled modules."""

import pytest

from quorate.base.units import SECOND
from quorate.http.health import Health
from quorate.proto.rpc_pb2 import PutRequest
from quorate.server.shared.entry import PUT
from quorate.server.shared.lease_lists import ListJob
from tests.support.node import Answer, Node


def bug(*_):
    raise ZeroDivisionError


class Request(Answer):
    """Handles an exception as a connection does."""

    def __init__(self, loop):
        super().__init__()
        self.loop = loop

    def on_exception(self, error):
        self.loop.supervisor.request_failed(b"/path?secret", error)


@pytest.mark.parametrize("caller", ["request", "optional part"])
@pytest.mark.parametrize("place", ["caller", "storage", "consensus"])
def test_bug_stops_the_member_if_it_is_in_storage_or_consensus(caller, place, monkeypatch):
    node = Node().start()
    node.loop.bugs = []
    node.put(b"key", b"value")
    monkeypatch.setattr(node.loop, "soon", bug)
    monkeypatch.setattr(node.server.wal.tail(), "close", bug)
    call = {"caller": bug, "storage": node.server.wal.close, "consensus": node.server.raft.schedule}[place]
    if caller == "request":
        with pytest.raises(ZeroDivisionError) as caught:
            call()
        Request(node.loop).on_exception(caught.value)
    else:
        node.loop.supervisor.part("metrics").run(call)
    assert isinstance(node.loop.fatal_error, ZeroDivisionError) == (place != "caller")
    assert len(node.loop.bugs) == (place == "caller")


def test_bug_in_a_response_that_consensus_has_called_fails_only_its_request():
    class Buggy(Request):
        complete = bug

    node = Node().start()
    node.loop.bugs = []
    node.server.proposer.submit(PUT, PutRequest(key=b"a"), PutRequest(key=b"a").SerializeToString(), Buggy(node.loop))
    node.loop.advance(SECOND)
    assert [part for part, _ in node.loop.bugs] == ["request"]
    node.put(b"key", b"value")


def test_bug_while_leases_are_listed_fails_only_that_request():
    node, ended = Node().start(), []
    node.loop.bugs = []
    job = ListJob(
        node.loop.supervisor,
        "client",
        node.server.reads.responses.queue,
        lambda: map(bug, [1]),
        lambda _, error: ended.append(error.text),
        bool,
    )
    node.loop.scheduler.add(job)
    node.put(b"key", b"value")
    assert (ended, len(node.loop.bugs)) == (["internal error"], 1)


def test_bug_in_a_health_check_that_waits_for_consensus_does_not_stop_the_member():
    node = Node()
    node.loop.bugs = []
    Health(node.log, node.server).suites["readyz"]["linearizable_read"](bug)
    node.start().put(b"key", b"value")
    assert [part for part, _ in node.loop.bugs] == ["request"]
