"""The readiness probe of a member that is starting."""

from quorate.base.units import SECOND
from quorate.http.health import Health
from quorate.server.shared.state import NAMES
from tests.support.node import FixtureHost, Node


def check(node, probe, name):
    errors = []
    Health(node.server.log, node.server).suites[probe][name](errors.append)
    node.loop.run_until(lambda: bool(errors))
    return errors[0]


def test_member_is_stopping_and_not_ready_while_its_clients_finish(monkeypatch):
    monkeypatch.setattr(FixtureHost, "drain_clients", lambda *_: None)
    node = Node().start()
    node.assembly.stop(lambda: None)
    assert NAMES[node.server.state.value] == "stopping"
    assert check(node, "readyz", "linearizable_read") == "this member is stopping"
    assert check(node, "livez", "serializable_read") == ""
    node.put(b"in", b"flight")
    node.server.stop()
    assert check(node, "readyz", "linearizable_read")


def test_member_with_a_leader_is_not_ready_until_it_has_published_its_attributes():
    node = Node()
    node.server.start()
    node.server.raft.proposals.queue = []  # the first attempt is lost
    node.loop.run_until(lambda: node.server.raft.leader != 0)
    assert "announced itself" in check(node, "readyz", "linearizable_read")
    assert check(node, "livez", "serializable_read") == ""
    node.loop.advance(10 * SECOND)
    assert check(node, "readyz", "linearizable_read") == ""
