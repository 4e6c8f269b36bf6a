"""docs/reference/limits.md has the values of the source, and covers every limit in `sched.limits`.

Its tables of declared limits are generated. The rest is edited by hand, so add a phrase here for each value in it.
"""

import importlib
import re
import runpy
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate import sched
from quorate.api import slow_calls, watch
from quorate.auth import password, tokens
from quorate.base.comparison import UPSTREAM_HASH_BYTES
from quorate.base.fragmentation import DEFRAG_GAIN_PERCENT, FRAGMENTED_BYTES, FRAGMENTED_PERCENT
from quorate.base.units import SECOND
from quorate.lease.lessor import MAX_TTL_S
from quorate.mvcc import prefix_usage
from quorate.ops.backup import store
from quorate.ops.backup.agent import settings, snapshot_limit, upkeep
from quorate.ops.keys import export, space
from quorate.ops.probe import auth, metrics
from quorate.ops.repair import maintain
from quorate.runtime import backup, child, mapping
from quorate.runtime.log import writer
from quorate.sched import limit_actions, limits, memory_limit
from quorate.sched.budget import Budgets
from quorate.sched.thresholds import thresholds
from quorate.server.autopilot import fitness, growth_rule, policy
from quorate.server.consensus import snapshots
from quorate.server.shared.config import ServerConfig
from quorate.storage.bolt.page import MAX_KEY_SIZE
from quorate.storage.defrag import RESERVED_BYTES as DEFRAG_RESERVED_BYTES
from quorate.tls import verify
from quorate.wire import traffic
from tests.support.metrics import DECLARED

ROOT = Path(__file__).resolve().parents[3]
PAGE = ROOT / "docs/reference/limits.md"
CONFIG = ServerConfig()
MB = 1_000_000

with pytest.MonkeyPatch.context() as patch:
    patch.syspath_prepend(ROOT / "tools")
    generator = importlib.import_module("gen_limits_doc")
size, duration = generator.size, generator.duration

# The page omits these values of `sched.limits`.
OMITTED = {
    "MIB", "MILLISECOND", "SECOND",
    # They tune scheduling, flow control and the accounting of memory. No user can act on them.
    "ITERATION_NS", "CONSENSUS_SLICE_NS", "CLIENT_SLICE_NS", "JOB_SLICE_NS", "STEP_NS", "BULK_WRITE_BYTES", "DEFER_NS",
    "FSYNC_YIELD_NS", "RETRY_NS", "RETRIED_JOBS", "UNTIMED_STEPS", "WATCH_STEP_COST", "slice_ns", "drain_ping_ns",
    "RESPONSES_SHARES", "RESPONSES_SPARE", "STREAM_BYTES", "TOKEN_WAIT_CALL_BYTES", "PENDING_WRITE_BYTES",
    "QUEUED_CALL_BYTES", "QUEUED_READS_BYTES", "COUNTED_REQUEST_BYTES", "COMPRESSED_PART_BYTES", "COMPRESSED_BYTES",
    "COMPRESSED_RESPONSE_BYTES", "DECOMPRESSED_BYTES", "stream_window", "connection_window", "output_high_bytes",
    "controls_per_frame", "streams_per_control_frame", "small_data_bytes", "ping_without_calls",
    # They are the least that a client gets of an exhausted budget, and the most that it may leave unread.
    "RESERVE_BYTES", "STRICT_RESERVE_BYTES", "SHORT_RESPONSE_BYTES", "SHORT_KEY_BYTES", "reserve_bytes", "free_streams",
    "max_queued_bytes", "UNSENT_SHARES",
    # These are etcd's own, or the range of an argument.
    "max_frame_bytes", "min_ping_interval_ns", "max_ping_strikes", "keepalive_timeout_ns", "checks_tls_pings",
    "keepalive_ns", "TIMES_OF_MAX",
    # These follow a flag or a constant that the page has.
    "max_concurrent_streams", "streams_grow", "HANDSHAKE_NS",
}  # fmt: skip


def client_phrases(limits) -> list[str]:
    connection = limits.Limits(CONFIG.max_request_bytes + limits.REQUEST_OVERHEAD_BYTES)
    held_log = size(snapshots.HELD_LOGS * CONFIG.snapshot_log_bytes)
    return [
        f"logs `{limit_actions.MESSAGE}`",
        f"`delayed` for over {duration(limit_actions.DELAY_NS)}",
        f"never gets more than {limits.STREAMS_BASE:,} streams",
        # Memory
        f"The first {len(Budgets().all)} limits are memory budgets",
        f"The default is {size(Budgets().total())}, or less",
        f"the minimum is {size(limits.MIN_TOTAL_BYTES)}",
        f"reads less than {size(connection.stall_bytes)} of a stream in {duration(connection.stall_ns)}",
        f"plus {size(memory_limit.AGENT_BYTES)} for the agent",
        f"{size(mapping.RESERVED_BYTES)} of addresses",
        f"1/{memory_limit.CLIENTS} to the memory budgets, and 1/{memory_limit.RAFT_LOG} to the Raft log",
        f"a pool of 1/{memory_limit.POOL} of the memory",
        f"keeps at most {held_log}, or 1/{snapshots.DATABASE_SHARES} of the database",
        # TLS handshakes
        f"sends more than {size(limits.QUICK_HANDSHAKE_BYTES)}",
        f"{verify.QUICK_SIGNATURE_CHECKS} signature checks or {verify.QUICK_NAME_CHECKS:,} name constraint checks",
        # Limits that etcd has too
        f"| Size of a write | {size(CONFIG.max_request_bytes)} |",
        f"after decompression | {size(connection.max_receive_bytes)} |",
        f"`--max-request-bytes` plus {size(limits.REQUEST_OVERHEAD_BYTES)}",
        f"in one branch | {CONFIG.max_txn_ops:,} |",
        f"| Database size | {size(CONFIG.quota_bytes)} |",
        f"not applied yet | {limits.APPLY_BACKLOG:,} |",
        f"revocations are accepted up to {limits.PRIORITY_APPLY_BACKLOG:,}",
        f"a read index | {duration(CONFIG.request_timeout_ns)} |",
        f"| Lease TTL | {MAX_TTL_S:,} s |",
        f"role name | {size(MAX_KEY_SIZE)} |",
        f"| Length of a password | {size(password.MAX_BYTES)} |",
        # Logins
        f"While a member has {tokens.MANY_TOKENS:,} (",
        # Responses and watchers
        f"at most {limits.ACTIVE_JOBS} long operations",
        f"leaves {size(limits.BACKLOG_BYTES)} and {watch.QUEUED_RESPONSES} further responses unread",
        f"merges up to {thresholds().watch_batch_revisions:,} revisions and {size(thresholds().watch_batch_bytes)}",
        f"revisions and {size(limits.WATCH_RESPONSE_BYTES)}, but",
        f"waits up to {duration(limits.COMPACTION_WAIT_NS)} for an unsynced watcher",
        f"or {duration(limits.STALLED_WATCH_NS)} if its client reads nothing",
        f"shortens that wait to {duration(limits.STALLED_WATCH_NS)}",
        # Writes
        f"in use waits for at most {duration(CONFIG.request_timeout_ns)}",
    ]


def autopilot_phrases() -> list[str]:
    return [
        f"| {growth_rule.WARN_PERCENT}% | The alert",
        f"From {growth_rule.LIFT_PERCENT}% they warn",
        f"| {growth_rule.LIMIT_PERCENT}%, or from {growth_rule.EARLY_PERCENT}% for a fast leak",
        f"| {growth_rule.LAST_PERCENT}% | Another growing prefix",
        f"| Below {growth_rule.LIFT_PERCENT}%",
        f"- {FRAGMENTED_PERCENT}% of its database is free",
        f"the database has {FRAGMENTED_BYTES // MB} MB or {DEFRAG_GAIN_PERCENT}% of the quota",
        f"stays free for {duration(policy.LASTING_S * SECOND)}",
        f"reached {policy.FULL_PERCENT}% of the quota, and compactions have freed {DEFRAG_GAIN_PERCENT}%",
        f"({policy.COMPACT_GAIN_PERCENT}% under NOSPACE)",
        f"plus 10% and up to {size(DEFRAG_RESERVED_BYTES)}",
        f"warns at {policy.WARN_PERCENT}% of the quota. If a defragmentation at {policy.FULL_PERCENT}%",
        f"until about {policy.TARGET_PERCENT}% is in use",
        f"within {policy.URGENT_S} s, it compacts from {policy.TARGET_PERCENT}% on",
        f"down to {policy.TARGET_MIN_PERCENT}% if necessary",
        f"The last {duration(CONFIG.autopilot_keep_ns)} are always kept",
        f"has {policy.ROOM_PERCENT}% of its quota left",
        f"exceeds {policy.OVERSHOOT_PERCENT}% of its quota plus {size(policy.OVERSHOOT_BYTES)}",
        f"{policy.OVERSHOOT_PERCENT}% is enough for a voter, and {policy.TARGET_PERCENT}% for a learner",
        f"the last {duration(fitness.SPAN_NS)}, its process was stalled for {fitness.STALLED_SHARE:.0%}",
        f"fsync took {duration(fitness.FSYNC_NS)} or more",
        f"be {fitness.SLOWER_RATIO} times slower",
        f"at least {fitness.QUOTA_RATIO} times that quota",
        f"a move less than {duration(fitness.PAUSE_NS)} ago",
        f"pause grows up to {duration(fitness.PAUSE_MAX_NS)}",
    ]


def backup_phrases() -> list[str]:
    return [
        f"snapshot interval, by default {duration(settings.SNAPSHOT_INTERVAL_S * SECOND)}",
        f"the database's size and {size(upkeep.CHANGE_BYTES_MIN)}",
        f"on average at most every {snapshot_limit.AUTH_INTERVAL_S // 60} minutes",
        f"up to {duration(backup.STOP_POLLS * child.POLL_INTERVAL_NS)} for the last upload",
        f"Up to {store.RESERVE_INODES:,} inodes",
        f"| {size(store.RESERVE_BYTES)} plus twice the database's size",
        f"| {size(store.RESERVE_BYTES)}, at most 5% of the volume",
        f"none on a volume below {size(store.RESERVE_VOLUME_MIN)}",
    ]


def command_and_log_phrases() -> list[str]:
    return [
        f"more than {size(metrics.HASHED_BYTES)} in use",
        f"an upstream member more than {UPSTREAM_HASH_BYTES // MB} MB",
        f"up to {auth.MAX_SCANNED:,} users and roles from every voter, for at most {auth.MAX_SCAN_S:g} s",
        f"its last {slow_calls.KEPT} slow requests",
        f"Keys are cut after {size(traffic.KEY_BYTES_MAX)}",
        f"waits up to {space.COUNT_TIMEOUT_S / 60:g} minutes for that",
        f"more than {prefix_usage.RESULT_LEVELS_MAX:,} children",
        f"their names exceed {size(prefix_usage.RESULT_BYTES_MAX)}",
        f"about {space.SEARCH_KEYS:,} keys or {size(space.SEARCH_BYTES)}",
        f"A file may have up to {size(export.BYTES_MAX)}",
        f"the file would exceed {size(export.BYTES_MAX)}",
        f"a voter if {FRAGMENTED_PERCENT}% of its file is free",
        f"at least {FRAGMENTED_BYTES // MB} MB or {DEFRAG_GAIN_PERCENT}% of the quota",
        f"reached {maintain.TIGHT_SHARE:.0%} of the quota, {DEFRAG_GAIN_PERCENT}% of the quota is enough",
        f"leader with {maintain.HANDOVER_BYTES // MB} MB or more",
        f"Up to {size(writer.QUEUE_BYTES)} of lines",
    ]


def missing(phrases: list[str]) -> list[str]:
    """Return the phrases that the page lacks as whole words, wherever its lines break."""
    page = " ".join(PAGE.read_text().split())
    return [each for each in phrases if not re.search(rf"(?<!\w){re.escape(each)}(?!\w|[.,]\d)", page)]


def notices_change(name: str) -> bool:
    """Return whether the page would be out of date if this constant, or attribute of `Limits`, had another value."""

    def changed(values: dict[str, object]) -> SimpleNamespace:
        return SimpleNamespace(**{key: 2 * value if key == name else value for key, value in values.items()})

    other = changed(vars(limits))
    other.Limits = lambda *args: changed(connection_values(*args))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sched, "limits", other)
        declared = runpy.run_path(str(ROOT / "src/quorate/sched/limit_table.py"))["DECLARED"]
    is_current = generator.filled(PAGE, generator.tables(declared.values())) == PAGE.read_text()
    return not is_current or bool(missing(client_phrases(other)))


def connection_values(*args: int) -> dict[str, object]:
    connection = limits.Limits(*args)  # if it is compiled, it has no __dict__
    values = {name: getattr(connection, name) for name in dir(connection) if not name.startswith("_")}
    return {name: value for name, value in values.items() if not callable(value)}


@pytest.mark.tier("ci")
def test_tables_match_the_generator_output() -> None:
    command = [sys.executable, ROOT / "tools/gen_limits_doc.py", "--check"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr


def test_prose_has_the_values_of_the_source() -> None:
    assert missing([*client_phrases(limits), *autopilot_phrases(), *backup_phrases(), *command_and_log_phrases()]) == []


@pytest.mark.tier("ci")
def test_every_limit_is_on_the_page_or_is_omitted_on_purpose() -> None:
    assert not notices_change("no such limit"), "the page is out of date"
    names = {name for name in vars(limits) if name.isupper()} | set(connection_values())
    assert {name for name in names if not notices_change(name)} == OMITTED


def test_page_names_only_existing_metrics() -> None:
    named = set(re.findall(r"`((?:etcd|quorate|grpc|os|process|go)_\w+)`", PAGE.read_text()))
    assert named
    assert named - DECLARED == set()
