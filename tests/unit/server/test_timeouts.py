"""The error that a request gets when it times out (etcd: parseProposeCtxErr)."""

import pytest

from quorate.errors import TIMEOUT, TIMEOUT_DUE_TO_CONNECTION_LOST, TIMEOUT_DUE_TO_LEADER_FAIL, RpcError
from quorate.server.shared.timeouts import Ticks, Timeouts
from quorate.server.shared.transport import Transport

MS = 1_000_000
TICK_NS = 100 * MS
NOW_NS = 1000 * TICK_NS
OWN, OTHER, THIRD = 1, 2, 3


class Connections(Transport):
    """A fake transport. `since` maps each connected peer to the tick (100 ms) at which it connected."""

    def __init__(self, since: dict[int, int]) -> None:
        self.since = since

    def active_since_ns(self, member_id: int) -> int:
        return self.since.get(member_id, 0) * TICK_NS


@pytest.mark.parametrize(
    ("leader", "led_since", "connected", "error"),
    [
        (OTHER, 945, {OTHER: 1}, TIMEOUT_DUE_TO_LEADER_FAIL),
        # The leader was elected more than two election timeouts after the request arrived at tick 930.
        (OTHER, 951, {OTHER: 1}, TIMEOUT),
        (OTHER, 930, {OTHER: 1}, TIMEOUT),  # The leader had already been elected when the request arrived at tick 930.
        (OTHER, 5, {OTHER: 1}, TIMEOUT),
        (OTHER, 5, {}, TIMEOUT_DUE_TO_CONNECTION_LOST),
        # The member reconnected to the leader at tick 940, after the request arrived at tick 930.
        (OTHER, 5, {OTHER: 940}, TIMEOUT_DUE_TO_CONNECTION_LOST),
        (0, 5, {}, TIMEOUT),
        (OWN, 5, {OTHER: 1}, TIMEOUT),
        (OWN, 5, {}, TIMEOUT_DUE_TO_CONNECTION_LOST),
        (OWN, 5, {OTHER: 940, THIRD: 950}, TIMEOUT_DUE_TO_CONNECTION_LOST),
        (OWN, 945, {}, TIMEOUT_DUE_TO_LEADER_FAIL),
    ],
)
def test_timeout_error_distinguishes_leader_failure_from_connection_loss(
    leader: int, led_since: int, connected: dict[int, int], error: RpcError
) -> None:
    ticks = Ticks()
    ticks.now = 1000
    timeouts = Timeouts(OWN, 10, TICK_NS, Connections(connected), ticks)
    assert timeouts.reason(930, NOW_NS, leader, led_since, [OWN, OTHER, THIRD]) is error
