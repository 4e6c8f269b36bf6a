"""The server's settings. The command line fills them in; this module reads no files."""

from dataclasses import dataclass, field
from posixpath import normpath
from typing import Final

from quorate.base.flag import flag
from quorate.base.units import MILLISECOND, MINUTE, SECOND
from quorate.sched.budget import Budgets
from quorate.sched.limits import REQUEST_OVERHEAD_BYTES, RESPONSES_BYTES, WATCH_STEP_COST
from quorate.sched.memory_limit import BUFFER, CLIENTS, POOL, RAFT_LOG, share

DEFAULT_QUOTA_BYTES: Final = 2 << 30
DEFAULT_SNAPSHOT_COUNT: Final = 10_000
COMPACTOR_PERIODIC: Final = "periodic"
COMPACTOR_REVISION: Final = "revision"


@dataclass
class ServerConfig:
    """A member's settings. Durations are in nanoseconds and sizes in bytes, unless the name says otherwise.

    Fields declared with `flag` are command-line flags. The others are derived from flags, or exist for tests.
    """

    # fmt: off
    name: str = flag("name", "string", "default", "Human-readable name for this member.")
    data_dir: str = "default.etcd"
    dedicated_wal_dir: str = flag("wal-dir", "string", "", "Path to the dedicated wal directory.")
    client_urls: list[str] = field(default_factory=list)
    """The advertised client URLs, which the member publishes through the Raft log at startup."""

    tick_ns: int = 100 * MILLISECOND
    election_ticks: int = 10
    initial_election_tick_advance: bool = flag("initial-election-tick-advance", "bool", True,
        "Whether to fast-forward initial election ticks on boot for faster election.")
    peer_read_timeout_ns: int = flag("raft-read-timeout", "duration", 5 * SECOND,
        "Read timeout set on each rafthttp connection", yaml=False)
    """The read timeout of a peer connection. Also how long a start waits for two peers to fast-forward its election."""

    peer_write_timeout_ns: int = flag("raft-write-timeout", "duration", 5 * SECOND,
        "Write timeout set on each rafthttp connection", yaml=False)
    pre_vote: bool = flag("pre-vote", "bool", True,
        "Enable the raft Pre-Vote algorithm to prevent disruption when a node that has been partitioned away rejoins "
        "the cluster.")

    snapshot_count: int = flag("snapshot-count", "uint64", DEFAULT_SNAPSHOT_COUNT,
        "Number of committed transactions to trigger a snapshot.")
    snapshot_catchup_entries: int = flag("snapshot-catchup-entries", "uint64", 5_000,
        "Number of entries for a slow follower to catch up after compacting the raft storage entries.",
        old="experimental-snapshot-catchup-entries")
    snapshot_log_bytes: int = 256 << 20
    """The Raft log is in memory, so this much new data also triggers a snapshot. No more is kept after a snapshot."""
    log_trim_entries: int = 500
    """Between snapshots, the log in memory is cut to the catch-up entries after so many entries, as in etcd."""

    max_snapshots: int = flag("max-snapshots", "uint", 5,
        "Maximum number of snapshot files to retain (0 is unlimited). Deprecated in v3.6 and will be decommissioned in "
        "v3.8.")
    max_wals: int = flag("max-wals", "uint", 5, "Maximum number of wal files to retain (0 is unlimited).")
    purge_interval_ns: int = 30 * SECOND

    quota_bytes: int = flag("quota-backend-bytes", "int64", 0,
        "Sets the maximum size (in bytes) that the etcd backend database may consume. Exceeding this triggers an alarm "
        "and puts etcd in read-only mode. Set to 0 to use the default 2GiB limit.")
    """Negative: no quota."""

    max_request_bytes: int = flag("max-request-bytes", "uint", 1_572_864,
        "Maximum client request size in bytes the server will accept.")
    max_txn_ops: int = flag("max-txn-ops", "uint", 128, "Maximum number of operations permitted in a transaction.")
    max_learners: int = flag("max-learners", "int", 1,
        "Set the max number of learner members allowed in the cluster membership.")
    strict_reconfig_check: bool = flag("strict-reconfig-check", "bool", True,
        "Reject reconfiguration requests that would cause quorum loss.")

    auto_compaction_mode: str = flag("auto-compaction-mode", "string", COMPACTOR_PERIODIC,
        "Interpret 'auto-compaction-retention' one of: periodic|revision. 'periodic' for duration based retention, "
        "defaulting to hours if no time unit is provided (e.g. '5m'). 'revision' for revision number based retention.")
    auto_compaction_retention: int = 0
    """Nanoseconds in periodic mode, revisions in revision mode; 0: off."""

    autopilot: bool = flag("autopilot", "bool", False,
        "Maintain the cluster automatically: defragment one member at a time, compact the oldest history at 90% of the "
        "quota, disarm NOSPACE when there is room, promote the learners of 'quorate member replace', and move "
        "leadership away from a member with a slow disk or CPU.")
    autopilot_keep_ns: int = 5 * SECOND
    """Autopilot never compacts history that is more recent than this."""
    limit_prefix_growth: bool = flag("limit-prefix-growth", "bool", False,
        "Shortly before live keys fill the quota, refuse to create keys under the prefix that causes most of the "
        "growth. Updates, deletes and other prefixes are not affected.")
    fair_admission: bool = flag("fair-admission", "bool", True,
        "During a flood of writes, let connections take turns. That delays a write by at most 2s, or a quarter of its "
        "deadline if that is less. Set to false to propose writes in the order of their arrival, as etcd does.")

    lease_checkpoint: bool = False
    lease_checkpoint_persist: bool = False
    fast_lease_keep_alive: bool = True
    """Renew a known lease before everything that is committed has been applied, unless that revokes the lease."""

    priority_request: bool = False
    """Accept lease revocations at an apply backlog at which other requests are refused."""

    initial_corrupt_check: bool = False
    """Compare this member's history with its peers' at every restart."""

    corrupt_check_ns: int = flag("corrupt-check-time", "duration", 0,
        "Duration of time between cluster corruption check passes.", old="experimental-corrupt-check-time")
    """How often the leader compares all members' histories; 0: never."""

    compact_hash_check: bool = False
    """The leader compares the hashes that compactions leave on all members, every `compact_hash_check_ns`."""

    compact_hash_check_ns: int = flag("compact-hash-check-time", "duration", MINUTE,
        "Duration of time between leader checks followers compaction hashes.",
        old="experimental-compact-hash-check-time")
    downgrade_check_ns: int = flag("downgrade-check-time", "duration", 5 * SECOND,
        "Duration of time between two downgrade status checks.", old="experimental-downgrade-check-time")
    """How often the leader checks whether a downgrade is complete; 0: never."""

    auth_token: str = flag("auth-token", "string", "simple",
        "Specify a v3 authentication token type and its options ('simple' or 'jwt').")
    """"simple", or "jwt,sign-method=...,pub-key=...,priv-key=...,ttl=..."."""

    auth_token_ttl_s: int = flag("auth-token-ttl", "uint", 300, "Time (in seconds) of the auth-token-ttl.")
    bcrypt_cost: int = flag("bcrypt-cost", "uint", 10,
        "Specify the cost / strength of the bcrypt algorithm for hashing auth passwords. Valid values are between 4 "
        "and 31.")
    password_cache_ttl_ns: int = flag("password-cache-ttl", "duration", 300 * SECOND,
        "How long a keyed hash of a checked password stays in memory, so that repeated logins skip bcrypt. Set to 0 "
        "to check every login with bcrypt.")
    client_cert_auth: bool = False
    """Authenticate a client without a token as the CommonName of its verified certificate."""

    range_part_rows: int = 1_000
    """How many keys a read scans before it yields to other work."""

    write_part_keys: int = 2_000
    """How many keys a write changes before it yields to other work."""

    watch_step_cost: int = WATCH_STEP_COST

    memory_bytes: int = 0
    """The memory that this member may use, which `sched.memory_limit` divides; 0: no limit."""

    max_client_memory_bytes: int = flag("max-client-memory-bytes", "int64", 0,
        "Maximum total memory (in bytes, at least 134217728) for clients' requests, responses and watches. All memory "
        "budgets are scaled to this sum. Set to 0 to follow the memory limit of the cgroup or of a machine with less "
        "than 4 GiB, or for 4294967296 without one.")
    max_response_memory_bytes: int = flag("max-response-memory-bytes", "int64", RESPONSES_BYTES,
        "Maximum total memory for building large responses, before --max-client-memory-bytes scales it.")
    load_slice: int = 1_000
    """How many revisions of a received snapshot are loaded per step."""

    warning_apply_ns: int = flag("warning-apply-duration", "duration", 100 * MILLISECOND,
        "Warning is generated if requests take more than this duration.", old="experimental-warning-apply-duration")
    sync_inline_ns: int = 1 * MILLISECOND
    """How long the loop waits for a WAL fsync, while the average of recent ones is below this; 0: it never waits."""

    sync_inline_entries: int = 512
    sync_inline_bytes: int = 1 << 20
    """The largest batch whose fsync the loop waits for. With larger ones, it has enough work to do meanwhile."""
    # fmt: on

    def __post_init__(self) -> None:
        self.quota_bytes = self.quota_bytes or DEFAULT_QUOTA_BYTES
        self.snapshot_count = self.snapshot_count or DEFAULT_SNAPSHOT_COUNT

    def budgets(self) -> Budgets:
        """Return new memory budgets of the configured sizes. A flag takes precedence over the memory limit."""
        pool = self.memory_bytes // POOL
        if self.max_client_memory_bytes:
            budgets = Budgets(self.max_client_memory_bytes, self.max_response_memory_bytes)
            budgets.pool.limit = max(pool - budgets.total(), 0)  # only the Raft log borrows
        else:
            budgets = Budgets(share(self.memory_bytes, CLIENTS, Budgets().total()))
            budgets.pool.limit = pool
            if pool:
                for budget in (budgets.requests, budgets.proposals, budgets.responses, budgets.token_waits):
                    budget.pool = budgets.pool
            if self.max_response_memory_bytes != RESPONSES_BYTES:
                budgets.responses.limit = max(self.max_response_memory_bytes, 0)
                budgets.responses.pool = None
        budgets.proposals.lender = budgets.requests
        if budgets.proposals.pool is None:
            budgets.requests.borrower = budgets.proposals
        budgets.requests.strict = budgets.unsent.strict = self.memory_bytes > 0
        return budgets

    def buffer_bytes(self, default: int) -> int:
        """Return the size of a cache or buffer that has `default` bytes without a memory limit."""
        return share(self.memory_bytes, BUFFER, default)

    @property
    def raft_log_bytes(self) -> int:
        """`snapshot_log_bytes`, reduced to fit the memory limit."""
        return share(self.memory_bytes, RAFT_LOG, self.snapshot_log_bytes)

    @property
    def write_response_bytes(self) -> int:
        """The largest response to a write. It is charged only after it is built, so it gets at most half the pool."""
        responses = self.budgets().responses
        return max(responses.limit, responses.pool.limit // 2 if responses.pool is not None else 0)

    @property
    def fragment_bytes(self) -> int:
        """The size of the events in one fragment of a watch response: etcd's limit, less the other fields."""
        return self.max_request_bytes + REQUEST_OVERHEAD_BYTES - 64

    @property
    def member_dir(self) -> str:
        """The directory that holds the member's files."""
        return f"{self.data_dir}/member"

    @property
    def snap_dir(self) -> str:
        """The directory of the db file and the snapshots."""
        return f"{self.data_dir}/member/snap"

    @property
    def wal_dir(self) -> str:
        return normpath(self.dedicated_wal_dir) if self.dedicated_wal_dir else f"{self.data_dir}/member/wal"

    @property
    def election_ns(self) -> int:
        return self.tick_ns * self.election_ticks

    @property
    def request_timeout_ns(self) -> int:
        """How long a request may wait for the cluster (etcd: ReqTimeout): 5 s plus two election timeouts."""
        return 5 * SECOND + 2 * self.election_ns

    @property
    def request_timeout_ticks(self) -> int:
        """The request timeout in ticks."""
        return max(1, self.request_timeout_ns // self.tick_ns)

    @property
    def min_lease_ttl_s(self) -> int:
        """The minimum lease TTL: 1.5 election timeouts, rounded up to whole seconds."""
        return -(-(3 * self.election_ticks // 2) * self.tick_ns // SECOND)
