"""What a seed of the search for harm draws: the machines, the data, the clients and an event."""

import math
import random
from dataclasses import dataclass
from typing import Final

from quorate.base.units import MICROSECOND, MILLISECOND, SECOND
from quorate.mvcc.store import StoreOptions
from quorate.sched.limits import KIB, MIB
from quorate.server.shared.config import DEFAULT_SNAPSHOT_COUNT, ServerConfig
from quorate.sim.network import LinkFaults
from quorate.sim.plan import Plan
from quorate.storage.backend import BackendOptions

OUTAGES: Final = ("pause-quorum", "cut-links", "kill-leader", "kill-follower", "kill-all")
SLOWDOWNS: Final = ("slower-disks", "longer-links")
EVENT_AT_NS: Final = 4 * SECOND
_DEADLINES_MS: Final = (0, 0, 500, 2_000, 3_000, 5_000, 5_000, 30_000)
_MAX_RATE: Final = 30  # of one load, per second, which bounds the cost of a seed
_SERVER_TIMEOUT_NS: Final = ServerConfig().request_timeout_ns


def time_limit_ns(deadline_ms: int) -> int:
    """Return a request's deadline, or the member's own timeout if that is shorter."""
    return min(deadline_ms * MILLISECOND or _SERVER_TIMEOUT_NS, _SERVER_TIMEOUT_NS)


@dataclass
class Load:
    """One application. `kind` names its script in `clients`."""

    name: str
    kind: str
    endpoint: int  # 0 is the first leader, and -1 means all members in turn
    deadline_ms: int  # 0: none
    retries: int
    value_bytes: int = 100
    connections: int = 1
    shares_connection: bool = False  # with the first load, as behind a proxy
    in_flight: int = 0  # 0: operations begin at a fixed rate, whether or not the earlier ones have ended
    per_s: float = 1.0  # with `in_flight`, only an upper bound
    start_ms: int = 0


class HarmPlan(Plan):
    """The decisions of one seed."""

    def __init__(self, seed: int, members: int = 0, timing: int = 0) -> None:
        """Another `timing` gives the same plan with other random delays and election timeouts."""
        rng = self._rng = random.Random(f"{seed}/harm")
        super().__init__(seed, members or rng.choice((1, 5, *[3] * 10)))
        self.seed += timing << 32
        self.raft_over_connections, self.stall, self.cache_misses = True, 0.0, 0.0
        self.snapshot_count, self.snapshot_counts_vary, self.segment_bytes = DEFAULT_SNAPSHOT_COUNT, False, 64 * MIB
        self.job_ns, self.watch_progress_ns = 100 * MICROSECOND, 600 * SECOND
        self.shipped = False  # whether members start with the settings of deploy/kubernetes
        self.links = LinkFaults(100 * MICROSECOND, 100 * MICROSECOND)
        self.delay_ms = rng.choice((0, 0, 1, 10, 50, 150))  # between members, one way
        self.link_bytes_per_s = self._between(300_000, 3_000_000)
        self.sync_ns = self._between(200 * MICROSECOND, 40 * MILLISECOND)
        self.disk_bytes_per_s = self._between(5_000_000, 10_000_000 if self.members == 1 else 200_000_000)
        self.admission_bytes = rng.choice((0, 8, 16, 64)) * KIB  # 0: the default; others suit the slow links
        self.memory_bytes = rng.choice((0, 0, 0, 128, 256, 1024)) * MIB
        self.event = rng.choice(OUTAGES + SLOWDOWNS) if rng.random() < 0.4 else ""
        self.outage_ns = rng.choice((1, 3, 8, 12)) * SECOND if self.event in OUTAGES else 0
        self.slowdown_ms = self._between(10, 200) if self.event in SLOWDOWNS else 0
        self.duration_ns = EVENT_AT_NS + self.outage_ns + (16 if self.outage_ns else 12) * SECOND
        self.quota_bytes = self.filled_bytes = self.compaction_ns = 0
        self.deleted_share = 0.0  # of `filled_bytes`, which leaves free pages
        self._endpoint, self._deadline_ms = rng.randrange(-1, self.members), rng.choice(_DEADLINES_MS)  # of most loads
        self.loads: list[Load] = []
        if rng.random() < 0.25:
            self._draw_full_database()
        else:
            self._draw_heavy_writers()
        self._draw_light_clients()

    def _between(self, low: float, high: float) -> int:
        """Draw a number, of which each order of magnitude is equally likely."""
        return round(math.exp(self._rng.uniform(math.log(low), math.log(high))))

    def _add_load(self, kind: str) -> Load:
        rng = self._rng
        endpoint = self._endpoint if rng.random() < 0.8 else rng.randrange(-1, self.members)
        deadline_ms = self._deadline_ms if rng.random() < 0.8 else rng.choice(_DEADLINES_MS)
        load = Load(f"app{len(self.loads)}", kind, endpoint, deadline_ms, rng.choice((0, 0, 3)))
        self.loads.append(load)
        return load

    @property
    def _capacity(self) -> int:
        """About how many bytes of values the cluster stores in a second. Each is written to two files."""
        disk = self.disk_bytes_per_s // 3
        return disk if self.members == 1 else min(disk, self.link_bytes_per_s)

    def _draw_heavy_writers(self) -> None:
        """Add writers that need up to half their deadline. A lighter load hides harm, and a heavier is not judged."""
        rng = self._rng
        half_s = time_limit_ns(self._deadline_ms) / (2 * SECOND)
        queued_bytes = self._capacity * max(half_s - 4 * self.delay_ms / 1_000, 0.1) * rng.uniform(0.4, 0.9)
        weights = [rng.uniform(0.2, 1.0) for _ in range(rng.choice((1, 2, 2, 2, 3)))]
        for weight, connections in zip(weights, rng.sample((1, 100, rng.choice((1, 3, 100))), 3), strict=False):
            load = self._add_load(rng.choice(("put", "put", "replace")))
            load.connections, share = connections, weight / sum(weights)
            load.start_ms = rng.choice((0, 0, rng.randrange(6_000)))
            if rng.random() < (0.4 if self.outage_ns else 0.8):  # a fixed rate leaves the larger backlog
                smallest = self._capacity / _MAX_RATE
                largest = 1.5 * smallest if rng.random() < 0.7 else min(share * queued_bytes, 1_500_000)
                load.value_bytes = self._between(smallest, largest)
                load.in_flight, load.per_s = max(int(share * queued_bytes / load.value_bytes), 1), 2 * _MAX_RATE
            else:
                load.per_s = self._between(3, _MAX_RATE)
                load.value_bytes = int(self._capacity * rng.uniform(0.2, 0.7) * share / load.per_s)
        self.compaction_ns = rng.choice((0, 5)) * SECOND

    def _draw_full_database(self) -> None:
        """Fill much of a small quota, and add writers whose history mostly fits the rest."""
        rng = self._rng
        self.quota_bytes = rng.choice((8, 8, 16)) * MIB
        self.filled_bytes = int(self.quota_bytes * rng.uniform(rng.choice((0.3, 0.88, 0.88)), 0.95))
        self.deleted_share = rng.choice((0.0, 0.0, rng.uniform(0.1, 0.8)))
        self.compaction_ns = rng.choice((1, 2, 5)) * SECOND
        spare_bytes = self.quota_bytes - self.filled_bytes * (1 - self.deleted_share)
        for kind in rng.sample(("put", "replace", "replace", "leak"), 2):
            load = self._add_load(kind)
            kept_ns = self.duration_ns if kind == "leak" else 2 * self.compaction_ns
            bytes_per_s = min(spare_bytes * SECOND / kept_ns, self._capacity) * rng.uniform(0.05, 0.3)
            load.value_bytes = self._between(8_000, 30_000)
            load.per_s = min(bytes_per_s / load.value_bytes, _MAX_RATE / 6)

    def _draw_light_clients(self) -> None:
        rng = self._rng
        for kind in rng.choices(("put", "get", "lease", "lock"), k=rng.randrange(3)):
            load = self._add_load(kind)
            load.shares_connection = rng.random() < 0.2
            load.connections = load.in_flight = rng.randint(1, 3)
            load.per_s = 3 if kind in ("put", "get") else 0.7

    def server_config(self, name: str) -> ServerConfig:
        return ServerConfig(
            name=name,
            data_dir="d",
            client_urls=[f"http://{name}:2379"],
            quota_bytes=self.quota_bytes,
            memory_bytes=self.memory_bytes,
            fair_admission=self.shipped,
            autopilot=self.shipped,
            limit_prefix_growth=self.shipped,
        )

    def backend_options(self) -> BackendOptions:
        return BackendOptions()

    def store_options(self) -> StoreOptions:
        return StoreOptions()

    def describe(self) -> str:
        parts = [
            f"{self.members} members",
            f"links of {self.link_bytes_per_s / 1e6:.1f} MB/s and {self.delay_ms} ms",
            f"disks of {self.disk_bytes_per_s / 1e6:.0f} MB/s and {self.sync_ns / 1e6:.1f} ms",
        ]
        if self.admission_bytes:
            parts.append(f"windows from {self.admission_bytes // KIB} KiB")
        if self.memory_bytes:
            parts.append(f"{self.memory_bytes // MIB} MiB of memory")
        if self.quota_bytes:
            filled = f"{self.filled_bytes / self.quota_bytes:.0%} of {self.quota_bytes // MIB} MiB filled"
            parts.append(f"{filled} and {self.deleted_share:.0%} of that deleted")
        if self.compaction_ns:
            parts.append(f"compactions every {self.compaction_ns // SECOND} s")
        if self.event:
            extent = f"for {self.outage_ns // SECOND} s" if self.outage_ns else f"by {self.slowdown_ms} ms"
            parts.append(f"{self.event} {extent}")
        return ", ".join(parts)
