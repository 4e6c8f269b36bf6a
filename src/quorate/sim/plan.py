"""The settings that a seed determines before the run: cluster size, configuration, faults and their rates.

This is swarm testing: each kind of fault is randomly enabled or disabled for a whole run. Rare combinations occur, a
frequent fault does not hide another, and some runs have long periods without faults.
"""

import random
from typing import Final

from quorate.auth.password import MIN_COST
from quorate.base.units import MICROSECOND, MILLISECOND, SECOND
from quorate.mvcc.store import StoreOptions
from quorate.server.shared.config import ServerConfig
from quorate.sim.network import LinkFaults
from quorate.storage.backend import BackendOptions

_GENERAL: Final = (
    "crash", "crash-inside", "kill", "pause", "partition", "one-way", "isolate-leader", "slow-disk", "bad-disk",
    "clock-jump", "transfer", "members", "cut-client", "power-all", "kill-all", "left-behind", "stop", "quiet",
)  # fmt: skip
_FAILOVER: Final = ("kill-leader", "refuse", "reset")
_DISKS: Final = ("slow-fsyncs", "pause-disks", "cut-slow-leader")
_PROPOSALS: Final = ("late-proposals", "unseen-proposals")
_MEMBER: Final = ("moved-files", "bug")
NEMESES: Final = (*_GENERAL, *_FAILOVER, *_DISKS, *_PROPOSALS, *_MEMBER)
"""The kinds of faults, which `faults` implements."""

DISK_CHECKS: Final = ("all-pause", "leader-stalls", "all-slow")
"""The checks of `checks.slow_disks`."""

JWT_KEY_FILE: Final = "jwt.key"
MAX_LEARNERS: Final = 2
RANGE_PART_ROWS: Final = 3  # small, so that range reads take many time slices
WRITE_PART_KEYS: Final = 2  # likewise for range deletes and transactions
WATCH_STEP_COST: Final = 15  # two watchers get an event directly; the others catch up from the history
AUTOPILOT_KEEP_NS: Final = 500 * MILLISECOND  # short, so that a run has history that autopilot may compact
BUILD_STEPS: Final = 5  # small, so that most database commits take several time slices


class Plan:
    """The decisions of one seed."""

    abandoned_share: float = 0.0  # of the calls, which their clients cancel long before `timeout_ns`
    root_password: bool = False  # the members enable authentication before they serve
    plain_share: float = 0.0  # of the processes that lack Quorate's extensions, like upstream etcd
    flood_clients: int = 0
    admission_bytes: int = 0  # the smallest window of every process; 0 leaves it to `tuning`

    def __init__(self, seed: int, members: int = 0, duration_ns: int = 0) -> None:
        """`members` is the initial cluster size. With 0, the seed decides."""
        self.seed = seed
        rng = random.Random(f"{seed}/plan")
        self.members = rng.choice((1, 2, 3, 3, 3, 3, 4, 5)) if members == 0 else members
        self.duration_ns = duration_ns or rng.randrange(10, 25) * SECOND
        share = rng.choice((0.15, 0.3, 0.5))
        self.faults = [name for name in _GENERAL if rng.random() < (0.5 if name in ("members", "quiet") else share)]
        self.fault_gap_ns = rng.choice((300, 1_000, 3_000)) * MILLISECOND
        self.links = _links(rng)
        self.tick_ns, self.election_ticks = rng.choice(
            ((100 * MILLISECOND, 10), (50 * MILLISECOND, 10), (30 * MILLISECOND, 9))
        )
        self.pre_vote = rng.random() < 0.85
        self.raft_over_connections = rng.random() < 0.4
        self.strict_reconfig = rng.random() < 0.4
        self.snapshot_count = rng.choice((10, 30, 100, 1_000, 10_000))
        self.snapshot_counts_vary = rng.random() < 0.5
        self.catchup_entries = rng.choice((1, 5, 50, 5_000))
        self.cut_after_failure = rng.random() < 0.5
        self.compaction_batch = rng.choice((3, 10, 100, 1_000))
        self.sync_inline_ns = rng.choice((0, MILLISECOND, 10 * MILLISECOND))
        self.batch_interval_ns = rng.choice((5, 100, 500)) * MILLISECOND
        self.batch_limit = rng.choice((20, 10_000))
        self.segment_bytes = rng.choice((16 << 10, 64 << 10, 1 << 20))
        self.lease_checkpoint = rng.random() < 0.3
        self.purge_interval_ns = rng.choice((1, 5, 30)) * SECOND
        self.watch_progress_ns = rng.choice((100 * MILLISECOND, SECOND, 60 * SECOND))
        self.cache_bytes = rng.choice((1 << 12, 32 << 20))
        self.event_ns = rng.choice((5, 20, 100)) * MICROSECOND
        self.job_ns = rng.choice((MILLISECOND // 10, 2 * MILLISECOND, 20 * MILLISECOND))
        self.sync_ns = rng.choice((50, 500, 5_000)) * MICROSECOND
        self.stall = rng.choice((0.0, 0.0, 0.002, 0.02))
        self.stall_ns = rng.choice((100 * MILLISECOND, SECOND, 4 * SECOND))
        self.kv_clients = rng.randrange(2, 6)
        self.lease_clients = rng.randrange(1, 3)
        self.watch_clients = rng.randrange(2, 5)
        self.think_ns = rng.choice((5, 20, 60)) * MILLISECOND
        self.timeout_ns = rng.choice((200 * MILLISECOND, 500 * MILLISECOND, 3 * SECOND, 10 * SECOND))
        self.keys = rng.choice((3, 8, 20))
        self.value_bytes = rng.choice((0, 0, 300, 3_000))
        self.compacting = rng.random() < 0.7
        self.admin = [name for name in ("defrag", "hash", "snapshot", "alarm", "status") if rng.random() < 0.5]
        self.durable_sample = 0.02
        self.links.buffer_bytes = rng.choice((0, 0, 5_000, 50_000))
        self.faults += [name for name in _FAILOVER if rng.random() < share]
        self.cache_misses = rng.choice((0.0, 0.0, 0.5))
        self.faults += [name for name in _DISKS if rng.random() < share / 2]
        self.disk_check = rng.choice(("", *DISK_CHECKS))
        self.faults += [name for name in _PROPOSALS if rng.random() < share]
        self.faults += [name for name in _MEMBER if rng.random() < share / 2]
        self.autopilot = False
        self.quotas = [0]  # each start of a member draws one; 0 is the default quota
        self.defrag_slice_pairs = BackendOptions().defrag_slice_pairs
        self.small_share = 0.0  # of each process's thresholds; see `tuning`
        self.tokens = ""  # "simple" or "jwt"; "" leaves authentication disabled
        self.token_ttl_s = 300
        self.auth_gap_ns = 0  # the average time between changes of users and roles
        self.lag_ns = 0  # how late one follower receives its peers' messages, besides the other faults
        self.lagging_share = 0.0  # of the calls that seek the member that is furthest behind

    @property
    def election_ns(self) -> int:
        return self.tick_ns * self.election_ticks

    def use_small_thresholds(self) -> None:
        """Give each process its own thresholds, and empty its caches at random."""
        self.small_share = random.Random(f"{self.seed}/thresholds").choice((0.1, 0.3, 0.7))

    def use_plain_peers(self) -> None:
        """In some runs, let each start of a member decide whether it is an upgrade or a rollback."""
        self.plain_share = random.Random(f"{self.seed}/plain").choice((0.0, 0.2, 0.5))

    def use_leader_changes(self) -> None:
        """Make a short run of leader changes, with long timeouts, and logs so short that snapshots are common."""
        rng = random.Random(f"{self.seed}/leader changes")
        others = ("kill-leader", "stop", "transfer", "isolate-leader", "refuse", "reset", "pause", "kill")
        self.faults = [*_PROPOSALS, *rng.sample(others, 3)]
        self.duration_ns = rng.randrange(4, 8) * SECOND
        self.fault_gap_ns = 400 * MILLISECOND
        self.snapshot_count, self.snapshot_counts_vary = rng.choice((10, 10, 30)), False
        self.catchup_entries = rng.choice((1, 5))
        self.timeout_ns = rng.choice((SECOND, 10 * SECOND, 10 * SECOND))
        self.abandoned_share = 0.2
        self.kv_clients, self.lease_clients, self.watch_clients = 5, rng.randrange(2), 1
        self.think_ns = 60 * MILLISECOND
        self.admin, self.disk_check = [], ""

    def use_floods(self) -> None:
        """Make a short run in which several connections send bursts of writes into small admission windows."""
        rng = random.Random(f"{self.seed}/floods")
        self.flood_clients = rng.randrange(2, 6)
        self.admission_bytes = rng.choice((1, 100, 1_000, 4_000))
        self.duration_ns = rng.randrange(2, 5) * SECOND
        self.fault_gap_ns = rng.choice((300, 1_000)) * MILLISECOND
        self.abandoned_share = rng.choice((0.0, 0.2))
        self.kv_clients, self.lease_clients, self.watch_clients = 2, int(rng.random() < 0.2), 0
        self.think_ns = 60 * MILLISECOND
        self.admin, self.disk_check = [], ""

    def use_auth(self) -> None:
        """Enable authentication, with users and roles that keep changing."""
        rng = random.Random(f"{self.seed}/auth")
        self.tokens = rng.choice(("simple", "jwt", "jwt"))
        self.token_ttl_s = rng.choice((5, 300, 300))
        self.lease_clients += 1
        self.duration_ns = self.duration_ns * 2 // 3  # the additional clients make each second more expensive
        self.auth_gap_ns = rng.choice((200, 400, 800)) * MILLISECOND
        self.lagging_share = rng.choice((0.2, 0.5))
        self.lag_ns = rng.choice((0, 200, 200, 400, 400)) * MILLISECOND
        self.root_password = rng.random() < 0.3

    def use_autopilot(self) -> None:
        """Turn autopilot on, with quotas that the workload fills within seconds, and slow defragmentations."""
        rng = random.Random(f"{self.seed}/autopilot")
        self.autopilot = True
        quota = rng.choice((300_000, 600_000, 1_200_000))
        self.quotas = rng.choice(([quota], [quota, 2 * quota], [quota, quota, 0]))
        self.value_bytes = rng.choice((3_000, 10_000))
        self.defrag_slice_pairs = rng.choice((1, 4, 100))
        self.compacting = self.compacting and rng.random() < 0.4

    def server_config(self, name: str) -> ServerConfig:
        jwt = f"jwt,sign-method=HS256,priv-key={JWT_KEY_FILE},ttl={self.token_ttl_s}s"
        return ServerConfig(
            name=name,
            data_dir="d",
            client_urls=[f"http://{name}:2379"],
            tick_ns=self.tick_ns,
            election_ticks=self.election_ticks,
            pre_vote=self.pre_vote,
            snapshot_count=self.snapshot_count,
            snapshot_catchup_entries=self.catchup_entries,
            # The observer reads applied entries from the log after each event, so a trim must leave it a whole batch.
            log_trim_entries=10 if self.catchup_entries >= 50 else 1 << 30,
            purge_interval_ns=self.purge_interval_ns,
            max_learners=MAX_LEARNERS,
            strict_reconfig_check=self.strict_reconfig,
            lease_checkpoint=self.lease_checkpoint,
            lease_checkpoint_persist=self.lease_checkpoint,
            sync_inline_ns=self.sync_inline_ns,
            range_part_rows=RANGE_PART_ROWS,
            write_part_keys=WRITE_PART_KEYS,
            watch_step_cost=WATCH_STEP_COST,
            auth_token=jwt if self.tokens == "jwt" else "simple",
            auth_token_ttl_s=self.token_ttl_s,
            bcrypt_cost=MIN_COST,
            client_cert_auth=True,
            autopilot=self.autopilot,
            autopilot_keep_ns=AUTOPILOT_KEEP_NS,
        )

    def snapshot_count_at(self, start: int, rng: random.Random) -> int:
        """Return the setting for a member's n-th start: operators change it."""
        if start == 1 or not self.snapshot_counts_vary:
            return self.snapshot_count
        return rng.choice((10, 30, 100, 1_000, 10_000))

    def backend_options(self) -> BackendOptions:
        """Return how often the database commits."""
        return BackendOptions(
            self.batch_interval_ns,
            self.batch_limit,
            build_steps=BUILD_STEPS,
            defrag_slice_pairs=self.defrag_slice_pairs,
        )

    def store_options(self) -> StoreOptions:
        """Return the MVCC store's cache and compaction options. Compactions are paced for half of the seeds."""
        return StoreOptions(self.cache_bytes, self.compaction_batch, self.seed % 2 * 2 * MILLISECOND, 50, 2)

    def describe(self) -> str:
        """Return the main settings in one line. The text is part of the trace hash."""
        links = (
            "connections" if self.raft_over_connections else f"loss {self.links.loss}, buffer {self.links.buffer_bytes}"
        )
        return (
            f"{self.members} members, {self.duration_ns // SECOND} s, faults {','.join(self.faults) or 'none'}, "
            f"tick {self.tick_ns // MILLISECOND} ms, "
            f"snapshot {self.snapshot_count}{'~' if self.snapshot_counts_vary else ''}/{self.catchup_entries}, "
            f"{links}, sync {self.sync_ns // MICROSECOND} us"
            f"{f', {self.tokens} tokens' if self.tokens else ''}"
            f"{f', {self.small_share:.0%} small thresholds' if self.small_share else ''}"
            f"{f', {self.flood_clients} floods, window {self.admission_bytes}' if self.flood_clients else ''}"
            f"{f', {self.plain_share:.0%} plain peers' if self.plain_share else ''}"
            f"{f', autopilot with quotas {self.quotas}' if self.autopilot else ''}"
        )


def _links(rng: random.Random) -> LinkFaults:
    delay_ns = rng.choice((100 * MICROSECOND, MILLISECOND, 10 * MILLISECOND))
    return LinkFaults(
        delay_ns,
        jitter_ns=rng.choice((0, 1, 5)) * delay_ns,
        loss=rng.choice((0.0, 0.0, 0.01, 0.1)),
        repeat=rng.choice((0.0, 0.0, 0.02, 0.2)),
        reorder=rng.choice((0.0, 0.0, 0.02, 0.2)),
        slow=rng.choice((0.0, 0.0, 0.01)),
    )
