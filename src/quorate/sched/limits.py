"""The limits on the time and memory that clients can take from a member, each with its reason.

Declare a limit that etcd lacks in `limit_table`.
After a change, run `make docs`. tests/unit/sched/test_limits_doc.py then names the sentences of
docs/reference/limits.md that you must edit by hand.
"""

from quorate._typing import Final
from quorate.base.units import MILLISECOND, SECOND

KIB: Final = 1 << 10
MIB: Final = 1 << 20

# Time. One thread serves everything, so these add up to the latency of a small request on a busy member.
ITERATION_NS: Final = 20 * MILLISECOND  # the deadline of a loop iteration: a fifth of the default heartbeat interval
CONSENSUS_SLICE_NS: Final = 8 * MILLISECOND  # Raft and apply: the longest slice, because all writes wait for them
CLIENT_SLICE_NS: Final = 5 * MILLISECOND  # one connection's requests, queued reads, or one listener's TLS handshakes
JOB_SLICE_NS: Final = 2 * MILLISECOND  # long work: short, because a write needs several iterations
STEP_NS: Final = MILLISECOND  # one step of long work, and the slice that is left after the deadline
BULK_WRITE_BYTES: Final = 2 * MIB  # per iteration, to connections with a backlog; the kernel copies 1 MiB in about 1 ms
FSYNC_YIELD_NS: Final = 5 * MILLISECOND  # jobs pause this long at most for the WAL thread, which needs the GIL
RETRY_NS: Final = 10 * MILLISECOND  # a blocked job is tried again after this
RETRIED_JOBS: Final = 64  # per client and retry, so that a client's thousands of blocked streams cost little
ACTIVE_JOBS: Final = 8  # jobs of one client that run round-robin; the rest have not started and hold no memory
UNTIMED_STEPS: Final = 16  # end a slice if the clock stands still, as in the simulator

# Memory budgets of a member. --max-client-memory-bytes scales them all; by default they add up to 4 GiB.
REQUESTS_BYTES: Final = 1024 * MIB  # partly received and queued requests: 500 of the largest default size
UNSENT_BYTES: Final = 512 * MIB  # responses that clients have not read: 500 backlogged streams
RESPONSES_BYTES: Final = 1024 * MIB  # responses being built: half of the default database quota
WATCH_REVISIONS_BYTES: Final = 960 * MIB  # large revisions on their way to watchers, each held once per key range
LONG_KEYS_BYTES: Final = 256 * MIB  # keys of watches and of waiting locks, which are held indefinitely
PROPOSALS_BYTES: Final = 256 * MIB  # uncommitted writes, which pile up while there is no leader
TOKEN_WAITS_BYTES: Final = 64 * MIB  # calls whose auth token this member has not applied yet
UNSENT_SHARES: Final = 8  # beyond 1/8 of the budget for unsent responses, a connection's further calls wait
RESPONSES_SHARES: Final = 2  # one client's reads may use 1/2 of the budget for responses, so that others get some
RESPONSES_SPARE: Final = 4  # while a read waits for the pool, small responses may exceed it by 1/4 of that budget
LONG_KEYS_SHARES: Final = 4  # one client may use 1/4 of the budget for long keys
MIN_TOTAL_BYTES: Final = 128 * MIB  # below this the smallest budget would not hold one request

# What a client gets regardless of the budgets, so that other clients cannot stop its ordinary requests.
RESERVE_BYTES: Final = MIB  # of unread responses, and of requests in addition to one message
STRICT_RESERVE_BYTES: Final = 32 * KIB  # of requests under a memory limit, once the reserves have doubled the budget
SHORT_RESPONSE_BYTES: Final = 256 * KIB
QUEUED_READS_BYTES: Final = 2 * MIB  # of the first steps of its long reads that wait for their turn
SHORT_KEY_BYTES: Final = KIB

# One stream or call.
REQUEST_OVERHEAD_BYTES: Final = 512 * KIB  # a gRPC message may exceed --max-request-bytes by this, as in etcd
BACKLOG_BYTES: Final = MIB  # unsent bytes at which a producer pauses: enough to keep a fast link busy
CONTROL_BACKLOG_BYTES: Final = 4 * MIB  # unread replies to a stream's own requests, at which its requests wait
WEBSOCKET_CLOSE_NS: Final = 60 * SECOND  # for the reply to a close frame, which follows what the kernel has buffered
TXN_OPERATIONS_MAX: Final = 16_384  # and compares, over all nesting levels: each blocks the loop for microseconds
OPERATIONS_PER_TXN_OP: Final = 128  # or this many for each unit of --max-txn-ops, if that is more
# Each level is two messages. With the innermost request and the enclosing entry that is 100, which all decoders take.
MAX_TXN_LEVELS: Final = 49
JSON_VALUES_MAX: Final = 250_000  # names and values in one request,
JSON_VALUES_PER_TXN_OP: Final = 3 * 32  # or for each unit of --max-txn-ops a full compare and two operations
JSON_SCALARS_MAX: Final = 10_000  # in one list or object, because freeing more at once would block the loop
JSON_BODY_FACTOR: Final = 8  # times the gRPC message size: base64 adds a third, and some clients indent
TIMES_OF_MAX: Final = 10_000  # revisions that are looked up in one step
SNAPSHOT_STALL_NS: Final = 600 * SECOND  # an open snapshot prevents the database from reusing pages
MEMBER_REQUEST_BYTES: Final = 8 * KIB  # of MemberAdd and MemberUpdate, whose URLs are slow to validate
KEEPALIVES_MAX: Final = 1 << 16  # queued renewals at which a stream pauses: more than a client has leases
QUEUED_CALL_BYTES: Final = 256  # charged for each queued request, however short
TOKEN_WAIT_CALL_BYTES: Final = 16 * KIB  # charged for each call that waits for its token: bounds their number
PENDING_WRITE_BYTES: Final = 2 * KIB  # charged for each write that is not applied yet: the objects of its call
COUNTED_REQUEST_BYTES: Final = 16 * KIB  # a request this long is charged until its call ends
DECOMPRESSED_BYTES: Final = 256 * KIB  # per connection and iteration, because gzip can expand 1000:1
COMPRESSED_BYTES: Final = 256 * KIB  # of responses per listener and iteration; the rest is sent uncompressed
COMPRESSED_PART_BYTES: Final = 64 * KIB  # of a long response are compressed in one step
COMPRESSED_RESPONSE_BYTES: Final = 32 * MIB  # a longer response is not compressed, because it would have to be buffered

# Writes.
DEFER_NS: Final = 4 * MILLISECOND  # a busy leader waits this long for one quorum to confirm a read
QUANTUM_BYTES: Final = 16 * KIB  # of one connection are admitted in its turn: a few ordinary Kubernetes objects
ADMISSION_WAIT_NS: Final = 2 * SECOND  # after this, a write is admitted although the window is full,
ADMISSION_DEADLINE_DIVISOR: Final = 4  # or after this part of the time until its deadline
APPLY_BACKLOG: Final = 5_000  # unapplied entries at which writes are refused (etcd: maxGapBetweenApplyAndCommitIndex)
PRIORITY_APPLY_BACKLOG: Final = 10_000  # the same for lease revocations with the PriorityRequest feature gate

# Watches.
WATCH_STEP_COST: Final = 5_000  # work in one step, in units of one small event: 500 responses or 500 records
WATCH_RESPONSE_BYTES: Final = MIB  # revisions are merged up to this, well below gRPC's default limit of 4 MiB
COMPACTION_WAIT_NS: Final = 60 * SECOND  # a compaction waits this long for long reads and lagging watchers,
STALLED_WATCH_NS: Final = 2 * SECOND  # but only this long for a watcher whose client reads nothing

# Connections.
RESERVED_DESCRIPTORS: Final = 150  # for storage, logs and outgoing connections
QUICK_HANDSHAKE_BYTES: Final = 12 * KIB  # enough for a chain of four certificates with 4096-bit RSA keys
HANDSHAKE_NS: Final = 120 * SECOND  # each of: TLS; preface and first SETTINGS; a pause in an HTTP/1.1 header
SETTINGS_MAX: Final = 64  # in one frame; HTTP/2 defines 6
STREAMS_BASE: Final = 10_000  # of one connection are always allowed
STREAM_BYTES: Final = 16 * KIB  # charged for each further one: the objects of a waiting Lock call


class Limits:
    """The limits of one connection. The defaults are etcd's where etcd has one (embed/config.go)."""

    def __init__(self, max_receive_bytes: int = 2 * MIB, max_concurrent_streams: int = 0) -> None:
        self.max_receive_bytes = max_receive_bytes  # one gRPC message, compressed or not
        # 0 means no limit, as in grpc-go, and so does the flag's default. See `wire.stream_allowance`.
        self.streams_grow = not 0 < max_concurrent_streams < (1 << 31) - 1
        self.max_concurrent_streams = STREAMS_BASE if self.streams_grow else max_concurrent_streams
        # Receive windows. The stream's is larger than a usual message, so that a unary request waits for no update.
        self.stream_window = min(max(4 * MIB, max_receive_bytes + 64 * KIB), 16 * MIB)
        self.connection_window = 16 * MIB
        self.max_frame_bytes = 16 * KIB  # HTTP/2's default
        # Header lists, decoded and with 32 bytes added per field (RFC 7541, 4.1). A larger one fails its request; one
        # of more than max_header_block_bytes, compressed or not, closes the connection.
        self.max_header_list_bytes = 64 * KIB
        self.max_header_block_bytes = MIB
        self.max_continuations = 80
        self.max_body_bytes = 2 * MIB  # the body of an HTTP request that a handler needs complete
        self.output_high_bytes = 256 * KIB  # DATA beyond this waits in the streams' queues, served round-robin
        self.max_control_bytes = 256 * KIB  # unread replies to control frames
        self.max_queued_bytes = UNSENT_BYTES // UNSENT_SHARES
        self.free_streams = 2  # this many backlogged streams never delay the other streams of their kind
        self.reserve_bytes = RESERVE_BYTES
        # A connection that holds more of an exhausted budget is closed unless it reads this much in this time.
        self.stall_bytes = 64 * KIB
        self.stall_ns = 10 * SECOND
        self.slice_ns = CLIENT_SLICE_NS
        # Streams that are reset before any response. A client may cancel all of its calls at once, up to a bound.
        self.reset_burst = min(max(self.max_concurrent_streams, 1000), 10_000)
        self.resets_per_second = 200
        # Frames without payload for a call: SETTINGS, PING, PRIORITY, WINDOW_UPDATE, empty DATA, unknown types.
        self.control_burst = 4096
        self.controls_per_second = 200
        self.controls_per_frame = 8  # are free per response frame, for which grpc-go sends up to 3 updates and a ping
        self.streams_per_control_frame = 64  # a window setting counts as one control frame per this many open streams
        self.small_data_bytes = 256  # shorter DATA that does not complete a message counts as a control frame
        self.min_ping_interval_ns = 5 * SECOND
        self.max_ping_strikes = 2
        self.checks_tls_pings = True  # whether that interval also applies to clients with TLS
        self.ping_without_calls = False
        self.keepalive_ns = 7200 * SECOND  # 0: no pings
        self.keepalive_timeout_ns = 20 * SECOND
        self.handshake_ns = HANDSHAKE_NS
        self.partial_ns = 60 * SECOND  # to complete a frame or header block once it has begun; a pause in a body
        self.drain_ping_ns = SECOND

    def keep_alive(self, interval_ns: int, timeout_ns: int) -> None:
        """Set the keepalive ping interval and timeout; 0 keeps the default, as in grpc-go."""
        if interval_ns > 0:
            self.keepalive_ns = interval_ns
        if timeout_ns > 0:
            self.keepalive_timeout_ns = timeout_ns
