"""A paused member refuses renewals, so its leases must not expire."""

from quorate.server.shared.state import PAUSED
from tests.support.fakes.loop import SECOND
from tests.support.node import Node, new_disk


def test_lease_outlasts_a_pause_and_then_gets_its_whole_ttl():
    node = Node(new_disk()).start()
    node.grant(7, 10)
    node.put(b"k", b"v", lease=7)
    node.server.state.set_fault(PAUSED, "a reason")
    node.loop.advance(30 * SECOND)
    node.server.state.set_fault(PAUSED, "")
    node.loop.advance(9 * SECOND)
    assert node.get(b"k") == b"v"
    node.loop.advance(4 * SECOND)
    assert node.get(b"k") is None
