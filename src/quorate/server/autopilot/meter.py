"""Measures how fast this member's CPU and disk are, for `fitness`."""

from quorate.base.units import SECOND
from quorate.proto.autopilot_peer_pb2 import Effort
from quorate.server.shared.components import ServerComponents


class Meter:
    """This process's cumulative counters.

    A process is stalled while it has work due and does not run. That is estimated from below, as the delay of each tick
    minus all CPU time since the previous tick. A member that is late because it computes is therefore not stalled.
    """

    def __init__(self, components: ServerComponents) -> None:
        loop = components.loop
        self._components = components
        self._cpu_quota = loop.cpu_quota() if components.config.autopilot else 0.0
        self._started_ns = self._ticked_ns = loop.monotonic_ns()
        self._cpu_ns = loop.cpu_ns()
        self._stalled_ns = 0
        self._maintenance_ticks = 0

    def tick(self) -> None:
        components = self._components
        now_ns, cpu_ns = components.loop.monotonic_ns(), components.loop.cpu_ns()
        late_ns = now_ns - self._ticked_ns - components.config.tick_ns
        self._stalled_ns += max(0, late_ns - (cpu_ns - self._cpu_ns))
        self._ticked_ns, self._cpu_ns = now_ns, cpu_ns
        if components.backend.defragmenting or components.store.compactor.is_unpaced():
            self._maintenance_ticks += 1

    def effort(self) -> Effort:
        fsyncs = self._components.wal.fsync_seconds
        return Effort(
            started_ns=self._started_ns,
            now_ns=self._ticked_ns,
            cpu_ns=self._cpu_ns,
            stalled_ns=self._stalled_ns,
            fsyncs=sum(fsyncs.counts),
            fsync_ns=int(fsyncs.sum * SECOND),
            maintenance_ticks=self._maintenance_ticks,
            cpu_quota=self._cpu_quota,
        )
