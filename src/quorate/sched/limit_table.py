"""Declares each limit on clients that etcd lacks or sets higher. The values, and their reasons, are in `limits`.

A **guard** bounds one frame, header, message or indivisible step, or traffic that serves no call. It always acts, lies
far above what real clients send, and grows with the related flag of etcd.

A **capacity limit** acts only while its budget or the descriptors are exhausted, and first on the largest holder. Work
then waits within its deadline, and the oldest proceeds. It is refused only if it cannot fit alone, or cannot wait.

Report each action of a limit to `limit_actions`. The manual and `quorate doctor` print the texts below, and a test
requires a case for each declaration.
"""

from quorate._typing import Final
from quorate.sched import limits

GUARD: Final = "guard"
CAPACITY: Final = "capacity"

# The units of values.
BYTES: Final = "bytes"
COUNT: Final = "count"
NS: Final = "ns"


class Value:
    """The default value of a limit. In `text`, "{}" stands for the number with its unit."""

    def __init__(self, number: int, unit: str, text: str = "{}") -> None:
        self.number = number
        self.unit = unit
        self.text = text


class Limit:
    """One limit. A threshold, which changes only how work is done, is not declared.

    A guard needs no `effect` if it just refuses the request or closes the connection.
    """

    def __init__(
        self, name: str, kind: str, subject: str, value: Value, *, etcd: str, remedy: str, effect: str = ""
    ) -> None:
        assert kind in (GUARD, CAPACITY), kind
        self.name = name
        self.kind = kind
        self.subject = subject
        self.value = value
        self.etcd = etcd
        self.effect = effect
        self.remedy = remedy


DECLARED: Final[dict[str, Limit]] = {}


def _declare(limit: Limit) -> Limit:
    assert limit.name not in DECLARED, limit.name
    DECLARED[limit.name] = limit
    return limit


_CONNECTION: Final = limits.Limits()
MORE_MEMORY: Final = "raise the member's memory limit if it has one, or else --max-client-memory-bytes"
_OUTAGE: Final = "If the cluster had no leader or a stalled disk, fix that. Otherwise"
_BROKEN_CLIENT: Final = "No working client does this. Fix or update the client, or the proxy in front of the member."

# fmt: off

# Capacity limits. The first seven are the memory budgets.

REQUESTS: Final = _declare(Limit(
    "requests", CAPACITY, "Memory for partly received and waiting requests",
    Value(limits.REQUESTS_BYTES, BYTES),
    etcd="none",
    effect="The client that holds the most loses its newest requests.",
    remedy=f"Send fewer large requests at once, or {MORE_MEMORY}."))
UNSENT_RESPONSES: Final = _declare(Limit(
    "unsent_responses", CAPACITY, "Memory for responses that clients have not read",
    Value(limits.UNSENT_BYTES, BYTES),
    etcd="128 responses for each Watch stream",
    effect="Backlogged streams get no new data until their client reads. A stalled client is disconnected.",
    remedy=f"Fix the client that does not read, or {MORE_MEMORY}."))
RESPONSES: Final = _declare(Limit(
    "responses", CAPACITY, "Memory for large responses that must be built completely",
    Value(limits.RESPONSES_BYTES, BYTES),
    etcd="none",
    effect="Reads wait, and the oldest proceeds. A read that cannot fit alone is refused. So is the response to a "
           "write, which is still applied; the error says so.",
    remedy=f"List in key order or with a limit, or {MORE_MEMORY}."))
WATCH_REVISIONS: Final = _declare(Limit(
    "watch_revisions", CAPACITY, "Memory for large revisions on their way to watchers, once for each watched range",
    Value(limits.WATCH_REVISIONS_BYTES, BYTES),
    etcd="none",
    effect="Watchers that need another large revision wait. A stalled client is disconnected.",
    remedy=f"Fix the client that does not read, or {MORE_MEMORY}."))
LONG_KEYS: Final = _declare(Limit(
    "long_keys", CAPACITY, "Memory for the long keys of watches, and of waiting locks and elections",
    Value(limits.LONG_KEYS_BYTES, BYTES, f"{{}}, or 1/{limits.LONG_KEYS_SHARES} of it for one client"),
    etcd="none",
    effect="Such watches, locks and campaigns are refused.",
    remedy=f"Use keys below 1 KiB, or {MORE_MEMORY}."))
PROPOSALS: Final = _declare(Limit(
    "proposals", CAPACITY, "Memory for writes that are not applied yet",
    Value(limits.PROPOSALS_BYTES, BYTES),
    etcd="none",
    effect="Further writes wait in borrowed memory. Without a leader, or if none is left, the largest holder's are "
           "refused with `too many requests`.",
    remedy=f"{_OUTAGE} send fewer writes at once, or {MORE_MEMORY}."))
TOKEN_WAITS: Final = _declare(Limit(
    "token_waits", CAPACITY, "Memory for calls whose auth token the member has not applied yet",
    Value(limits.TOKEN_WAITS_BYTES, BYTES),
    etcd="none",
    effect="The client with the most waiting calls has its last one refused.",
    remedy=f"Find out why this member lags behind the leader, or {MORE_MEMORY}."))
ADMISSION: Final = _declare(Limit(
    "admission", CAPACITY, "A write's wait for its turn, while more writes arrive than the cluster applies",
    Value(limits.ADMISSION_WAIT_NS, NS, f"{{}}, or 1/{limits.ADMISSION_DEADLINE_DIVISOR} of its deadline"),
    etcd="writes wait in the Raft log, in order",
    effect=f"Connections take turns of {limits.QUANTUM_BYTES // limits.KIB} KiB, so the busiest one waits the longest.",
    remedy=f"{_OUTAGE} send fewer writes at once. "
           "`quorate clients --sort admission` shows the clients that wait."))
STREAMS: Final = _declare(Limit(
    "streams", CAPACITY, "Concurrent streams of one connection",
    Value(limits.STREAMS_BASE, COUNT,
          "{}, and more for lasting streams while `requests` has room; or `--max-concurrent-streams`"),
    etcd="`--max-concurrent-streams`",
    effect="Further calls wait in the client. JSON calls wait only if the flag is set, and all of them share it.",
    remedy=f"Close unused watches, raise --max-concurrent-streams if it is set, or {MORE_MEMORY}."))
CONNECTIONS: Final = _declare(Limit(
    "connections", CAPACITY, "Client connections",
    Value(limits.RESERVED_DESCRIPTORS, COUNT, "`ulimit -n`, less {} for storage and a part for peers and metrics"),
    etcd="`ulimit -n`, less 150; new ones wait",
    effect="An unused or idle connection is closed. If there is none, the new one is refused.",
    remedy="Raise the member's hard limit on open files, for example with LimitNOFILE in its systemd unit."))

# Guards on a request.

TXN_OPERATIONS: Final = _declare(Limit(
    "txn_operations", GUARD, "Operations and compares of a transaction, over all levels",
    Value(limits.TXN_OPERATIONS_MAX, COUNT, f"{{}}, or {limits.OPERATIONS_PER_TXN_OP} x `--max-txn-ops`"),
    etcd="`--max-txn-ops` on each level",
    effect="`too many operations in txn request`",
    remedy="Split the transaction, or raise --max-txn-ops."))
TXN_DEPTH: Final = _declare(Limit(
    "txn_depth", GUARD, "Nesting depth of a transaction",
    Value(limits.MAX_TXN_LEVELS, COUNT),
    etcd="`--max-txn-ops`",
    effect="`too many operations in txn request`, or a decoding error",
    remedy="Nest the transaction less deeply."))
MEMBER_REQUEST: Final = _declare(Limit(
    "member_request", GUARD, "Size of a `MemberAdd` or `MemberUpdate` request",
    Value(limits.MEMBER_REQUEST_BYTES, BYTES),
    etcd="the message size",
    effect="`given member URLs are invalid`",
    remedy="Give the member fewer or shorter peer URLs."))
JSON_VALUES: Final = _declare(Limit(
    "json_values", GUARD, "Names and values in one JSON request",
    Value(limits.JSON_VALUES_MAX, COUNT, f"{{}}, or {limits.JSON_VALUES_PER_TXN_OP} x `--max-txn-ops`"),
    etcd="none",
    remedy="Split the request, or raise --max-txn-ops."))
JSON_SCALARS: Final = _declare(Limit(
    "json_scalars", GUARD, "Scalars in one JSON list or object",
    Value(limits.JSON_SCALARS_MAX, COUNT),
    etcd="none",
    remedy="Split the request."))
HEADERS: Final = _declare(Limit(
    "headers", GUARD, "Size of a request's headers",
    Value(_CONNECTION.max_header_list_bytes, BYTES),
    etcd="16 MiB; 1 MiB with TLS or HTTP/1.1",
    remedy="Send less metadata with each call."))
HTTP_BODY: Final = _declare(Limit(
    "http_body", GUARD, "Size of an HTTP body that is not streamed",
    Value(_CONNECTION.max_body_bytes, BYTES,
          f"{{}}, or the gRPC message size; {limits.JSON_BODY_FACTOR} times that size for the JSON gateway"),
    etcd="none",
    effect="HTTP status 413",
    remedy="Send a smaller body, or raise --max-request-bytes."))

# Guards on a stream.

UNREAD_REPLIES: Final = _declare(Limit(
    "unread_replies", GUARD, "Unread replies to the requests of one Watch stream",
    Value(limits.CONTROL_BACKLOG_BYTES, BYTES),
    etcd="128 replies",
    effect="The stream's further requests wait. A JSON stream ends instead.",
    remedy="Make the client read the stream while it sends requests."))
QUEUED_KEEPALIVES: Final = _declare(Limit(
    "queued_keepalives", GUARD, "Queued requests of one `LeaseKeepAlive` stream",
    Value(limits.KEEPALIVES_MAX, COUNT),
    etcd="the stream's window",
    effect="The stream's further requests wait. A JSON stream ends instead.",
    remedy=f"{_OUTAGE} make the client read the stream while it sends requests."))
SNAPSHOT_STALL: Final = _declare(Limit(
    "snapshot_stall", GUARD, "Time that a `Snapshot` client may read nothing",
    Value(limits.SNAPSHOT_STALL_NS, NS),
    etcd="none",
    effect="The call ends with `DEADLINE_EXCEEDED`.",
    remedy="Find out why the client has stopped reading, and take the snapshot again."))
COMPACTION_WAIT: Final = _declare(Limit(
    "compaction_wait", GUARD, "Time that a compaction waits for a lagging watcher or a long read",
    Value(limits.COMPACTION_WAIT_NS, NS),
    etcd="no wait; a read is held in memory",
    effect="The watch is canceled as compacted. The read fails, unless its rest fits into `responses`.",
    remedy="Make the client read faster, or compact to an older revision."))

# Guards on a connection.

HEADER_BLOCK: Final = _declare(Limit(
    "header_block", GUARD, "Size of an HTTP/2 header block",
    Value(_CONNECTION.max_header_block_bytes, BYTES, f"{{}} or {_CONNECTION.max_continuations} frames"),
    etcd="16 MiB; 1 MiB with TLS",
    remedy="Send less metadata with each call."))
SETTINGS: Final = _declare(Limit(
    "settings", GUARD, "Settings in one HTTP/2 frame",
    Value(limits.SETTINGS_MAX, COUNT),
    etcd="none; 100 with TLS",
    remedy=_BROKEN_CLIENT))
RESETS: Final = _declare(Limit(
    "resets", GUARD, "Streams that are reset before any response, and before their deadline",
    Value(_CONNECTION.reset_burst, COUNT,
          f"{{}} (at least 1,000 with a lower `--max-concurrent-streams`), "
          f"then {_CONNECTION.resets_per_second} a second"),
    etcd="none",
    effect="New calls use a new connection, and the old one is slowed to that rate.",
    remedy="Make the client cancel fewer calls: give them longer deadlines, and pause before a retry."))
CONTROL_FRAMES: Final = _declare(Limit(
    "control_frames", GUARD, "HTTP/2 control frames beyond those that calls need",
    Value(_CONNECTION.control_burst, COUNT,
          f"{{}}, then {_CONNECTION.controls_per_second} a second; "
          f"{_CONNECTION.max_control_bytes // limits.KIB} KiB of unread replies"),
    etcd="only unread replies",
    remedy=_BROKEN_CLIENT))
HANDSHAKE: Final = _declare(Limit(
    "handshake", GUARD, "Time that a client may stall its handshake or an HTTP/1.1 header",
    Value(_CONNECTION.handshake_ns, NS),
    etcd="10 s for TLS, 120 s for gRPC, 300 s for a header",
    remedy="Make the client connect only when it has a request to send."))
PARTIAL_INPUT: Final = _declare(Limit(
    "partial_input", GUARD, "Time that a client may stall a frame, a header block or an HTTP/1.1 body",
    Value(_CONNECTION.partial_ns, NS),
    etcd="none",
    remedy="Find out why the client, or its network, stops in the middle of a request."))
WEBSOCKET_CLOSE: Final = _declare(Limit(
    "websocket_close", GUARD, "Wait for the reply to a WebSocket close frame",
    Value(limits.WEBSOCKET_CLOSE_NS, NS),
    etcd="no wait",
    remedy="Make the client read its WebSocket to the end."))
TLS_CHAIN: Final = _declare(Limit(
    "tls_chain", GUARD, "Size of a TLS handshake that runs on the event loop",
    Value(limits.QUICK_HANDSHAKE_BYTES, BYTES),
    etcd="none",
    effect="A larger or costlier one waits for [a shared thread](#tls-handshakes).",
    remedy="Make the client send a shorter certificate chain."))

# fmt: on
