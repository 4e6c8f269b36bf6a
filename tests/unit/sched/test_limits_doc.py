"""docs/reference/limits.md is current, and covers every limit in `sched.limits`."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.sched import limit_table, limits

ROOT = Path(__file__).resolve().parents[3]
GENERATOR = ROOT / "tools" / "gen_limits_doc.py"

# docs/reference/limits.md omits these internal tuning values, because clients cannot observe them.
INTERNAL = {
    "KIB", "MIB", "MILLISECOND", "SECOND", "FSYNC_YIELD_NS", "RETRY_NS", "RETRIED_JOBS", "UNTIMED_STEPS",
    "QUEUED_CALL_BYTES", "QUEUED_READS_BYTES", "COUNTED_REQUEST_BYTES", "COMPRESSED_PART_BYTES", "WATCH_STEP_COST",
    "output_high_bytes", "controls_per_frame", "streams_per_control_frame", "small_data_bytes", "ping_without_calls",
    "drain_ping_ns", "COMPRESSED_BYTES", "COMPRESSED_RESPONSE_BYTES", "DECOMPRESSED_BYTES",
    # These are etcd's own, or the range of an argument.
    "max_frame_bytes", "min_ping_interval_ns", "max_ping_strikes", "keepalive_timeout_ns", "checks_tls_pings",
    "TIMES_OF_MAX",
}  # fmt: skip
# These limits appear on the page, but its generator does not refer to them by name. It reads another constant
# with the same value.
INDIRECT = {"HANDSHAKE_NS", "max_concurrent_streams", "streams_grow", "slice_ns", "WATCH_RESPONSE_BYTES"}


@pytest.mark.tier("ci")
def test_limits_page_matches_the_generator_output() -> None:
    result = subprocess.run([sys.executable, GENERATOR, "--check"], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr


def test_generator_uses_every_limit() -> None:
    source = (ROOT / "src" / "quorate" / "sched" / "limits.py").read_text()
    names = {name for name in vars(limits) if name.isupper()} | set(re.findall(r"self\.(\w+) = ", source))
    used = set(re.findall(r"\.(\w+)", GENERATOR.read_text() + Path(limit_table.__file__).read_text()))
    assert names - used - INTERNAL - INDIRECT == set()


def test_page_names_only_existing_metrics() -> None:
    named = set(
        re.findall(r"`((?:etcd|quorate|grpc|os|process)_\w+)`", (ROOT / "docs/reference/limits.md").read_text())
    )
    exported = "".join(path.read_text() for path in (ROOT / "src" / "quorate" / "http").glob("*.py"))
    assert named
    assert [name for name in named if f'"{name}"' not in exported] == []
