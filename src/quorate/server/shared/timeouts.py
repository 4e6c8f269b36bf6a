"""Chooses the error for a request that timed out: leader failure, lost connection, or unknown cause.

Source: etcd's server/etcdserver/server.go (parseProposeCtxErr) and cluster_util.go (isConnectedToQuorumSince).
"""

from quorate.errors import TIMEOUT, TIMEOUT_DUE_TO_CONNECTION_LOST, TIMEOUT_DUE_TO_LEADER_FAIL, RpcError
from quorate.server.shared.transport import Transport


class Ticks:
    """The clock for request timeouts. It counts heartbeat intervals, also while an fsync pauses Raft's timers.

    Intervals in which the whole process stalled do not count, so that such a stall does not time requests out.
    """

    def __init__(self) -> None:
        self.now = 0


class Timeouts:
    """Chooses timeout errors for one member."""

    def __init__(self, member_id: int, election_ticks: int, tick_ns: int, transport: Transport, ticks: Ticks) -> None:
        self._member_id = member_id
        self._election_ticks = election_ticks
        self._tick_ns = tick_ns
        self._transport = transport
        self._ticks = ticks

    def reason(self, start_tick: int, now_ns: int, leader: int, led_since_tick: int, members: list[int]) -> RpcError:
        """Return the error for a request from `start_tick`. `leader` (0: none) has led since `led_since_tick`.

        A request made within two election timeouts before the current leader's election was probably lost with the
        previous leader.
        """
        if led_since_tick - 2 * self._election_ticks < start_tick < led_since_tick:
            return TIMEOUT_DUE_TO_LEADER_FAIL
        started_ns = now_ns - (self._ticks.now - start_tick) * self._tick_ns
        if leader == self._member_id:
            connected = sum(member == leader or self._connected(member, started_ns) for member in members)
            if connected < len(members) // 2 + 1:
                return TIMEOUT_DUE_TO_CONNECTION_LOST
        elif leader != 0 and not self._connected(leader, started_ns):
            return TIMEOUT_DUE_TO_CONNECTION_LOST
        return TIMEOUT

    def _connected(self, member_id: int, started_ns: int) -> bool:
        """Return whether a member has been connected continuously since before `started_ns`."""
        since_ns = self._transport.active_since_ns(member_id)
        return 0 < since_ns < started_ns
