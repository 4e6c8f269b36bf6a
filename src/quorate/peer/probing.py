"""Probe a member with GET /raft/probing. Log failures and clock drift, and record round-trip times for the metrics.

An unreachable member is logged at once and then every 5 s. The results of a healthy member are checked every 30 s. etcd
logs each of these lines twice, because it also probes over its snapshot connections.

Source: etcd server/etcdserver/api/rafthttp/probing_status.go, github.com/xiang90/probing.
"""

import json
from datetime import datetime
from typing import Final

from quorate.base.gotext import format_duration
from quorate.base.histogram import Histogram
from quorate.base.units import SECOND
from quorate.interfaces import Log, Loop
from quorate.membership.member import hex_id
from quorate.peer.exchange import Dialer, Exchange, WholeReply, request_of
from quorate.wire.web import STATUS_TEXTS

LIMIT_NS: Final = 3 * SECOND
UNHEALTHY_NS: Final = 5 * SECOND
HEALTHY_NS: Final = 30 * SECOND
DRIFT_NS: Final = SECOND

_PATH: Final = "/raft/probing"
_CALLER: Final = "rafthttp/probing_status.go"


class Probing:
    """The probe results for one member."""

    def __init__(self, loop: Loop, log: Log, dialer: Dialer, member_id: int, rtt_seconds: Histogram) -> None:
        self._loop = loop
        self._log = log
        self._dialer = dialer
        self._member_id = member_id
        self._rtt_seconds = rtt_seconds
        self._ended = False  # whether any probe has completed
        self._error = ""  # error of the last probe
        self._rtt_ns = 0  # smoothed
        self._drift_ns = 0  # how far the local clock is ahead
        self._next_check_ns = 0  # when to check the results next

    def ask(self, url: str) -> None:
        started_ns = self._loop.monotonic_ns()

        def ended(status: int, body: bytes, error: str) -> None:
            self._ended = True
            if not error and status != 200:
                reason = STATUS_TEXTS.get(status, b"").decode()
                error = f"got unexpected HTTP status code {status} {reason} from {url}{_PATH}"
            self._error = error
            if not error:
                self._answered(self._loop.monotonic_ns() - started_ns, body)

        request = request_of(b"GET", url, _PATH, [])
        self._dialer.dial(url, Exchange(self._loop.monotonic_ns, request, WholeReply(1 << 16, ended), LIMIT_NS))

    def _answered(self, rtt_ns: int, body: bytes) -> None:
        self._rtt_seconds.observe(rtt_ns / 1e9)
        self._rtt_ns = (7 * (self._rtt_ns or rtt_ns) + rtt_ns) // 8
        try:
            then_s = datetime.fromisoformat(json.loads(body)["Now"]).timestamp()
        except ValueError, KeyError, TypeError, OverflowError, RecursionError:
            self._drift_ns = 0  # the response has no valid time
        else:
            self._drift_ns = self._loop.time_ns() - int(then_s * SECOND) - self._rtt_ns // 2

    def tick(self, now_ns: int) -> None:
        """Log any problem if a check is due."""
        if not self._ended or now_ns < self._next_check_ns:
            return
        self._next_check_ns = now_ns + (UNHEALTHY_NS if self._error else HEALTHY_NS)
        ids: dict[str, object] = {
            "round-tripper-name": "ROUND_TRIPPER_RAFT_MESSAGE",
            "remote-peer-id": hex_id(self._member_id),
        }
        found: dict[str, object] = {"rtt": format_duration(self._rtt_ns)}
        if self._error:
            found["error"] = self._error
            self._log.warn(_CALLER, "prober detected unhealthy status", **ids, **found)
        if self._drift_ns > DRIFT_NS:
            drift: dict[str, object] = {"clock-drift": format_duration(self._drift_ns)}
            self._log.warn(_CALLER, "prober found high clock drift", **ids, **drift, **found)
