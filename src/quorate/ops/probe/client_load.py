"""Collect what doctor needs to find stalled watchers, heavy listers, and limits that have acted.

Quorate members name their clients. Upstream etcd has only totals in its metrics. If those look suspicious, they are
read again after a pause, because a single list or a watcher that is catching up looks the same for a moment.
"""

import asyncio
import copy
import time
from contextlib import suppress
from dataclasses import dataclass, field, replace

from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.ops.probe.access import Access
from quorate.ops.probe.clients import UNSUPPORTED, error_text, list_clients
from quorate.ops.probe.metrics import Metrics
from quorate.ops.probe.scrape import scrape_member
from quorate.proto.clients_pb2 import ClientActivity, LimitAction

CONFIRM_S = 3.0
SUSPICIOUS_BYTES = 1_000_000  # sent between doctor's first and last sample of the metrics
SLOW_WATCHERS = "etcd_debugging_mvcc_slow_watcher_total"
_SENT = "etcd_network_client_grpc_sent_bytes_total"


@dataclass
class ClientLoad:
    """The clients of one member. If they could not be listed, `error` says why."""

    error: str = ""
    backlogged: list[ClientActivity] = field(default_factory=list)
    listing: list[ClientActivity] = field(default_factory=list)
    limit_actions: list[LimitAction] = field(default_factory=list)
    # Only for upstream etcd, and only if its metrics looked suspicious: what happened within `seconds`.
    seconds: float = 0.0
    slow_watchers: int = 0  # at both the start and the end
    ranges: int = 0
    sent_bytes: int = 0
    other_messages: int = 0  # sent for watches and snapshots, which may also be large

    def anonymous(self) -> ClientLoad:
        """Return a copy without the names of keys and users, for a bug report."""
        backlogged, listing = copy.deepcopy(self.backlogged), copy.deepcopy(self.listing)
        for client in (*backlogged, *listing):
            client.user = client.common_name = ""
            client.watch_key = client.watch_range_end = b""
            for listed in client.lists:
                # The hash only keeps different ranges apart. Python salts it in each process.
                listed.key, listed.range_end = b"(range %x)" % (hash((listed.key, listed.range_end)) & 0xFFFFFF), b""
        return replace(self, backlogged=backlogged, listing=listing)


async def measure_clients(
    access: Access, client: Client, endpoint: str, before: Metrics | None, after: Metrics | None
) -> ClientLoad:
    """Return the load of one member. `before` and `after` are doctor's first and last sample of its metrics."""
    try:
        backlogged, listing = [await list_clients(client, order) for order in ("backlog", "lists")]
        return ClientLoad("", list(backlogged.clients), list(listing.clients), list(listing.limit_actions))
    except EtcdError as error:
        if (text := error_text(error)) != UNSUPPORTED:
            return ClientLoad(text)
    if before and after and (after.value(SLOW_WATCHERS) or after.value(_SENT) - before.value(_SENT) > SUSPICIOUS_BYTES):
        with suppress(OSError, ValueError):
            first, begun_s = await _metrics(access, endpoint, after), time.monotonic()
            await asyncio.sleep(CONFIRM_S)
            last = await _metrics(access, endpoint, after)
            if first.member_ids() == last.member_ids() == after.member_ids():
                return load_between(first, last, time.monotonic() - begun_s)
    return ClientLoad()


def load_between(first: Metrics, last: Metrics, seconds: float) -> ClientLoad:
    """Return what two samples of an upstream member's metrics say about its clients."""

    def grown(name: str, *methods: str) -> int:
        earlier, later = (each.parts(name, "grpc_method") for each in (first, last))
        return int(sum(later.get(method, 0) - earlier.get(method, 0) for method in methods))

    return ClientLoad(
        seconds=seconds,
        slow_watchers=int(min(first.value(SLOW_WATCHERS), last.value(SLOW_WATCHERS))),
        ranges=grown("grpc_server_started_total", "Range", "RangeStream"),
        sent_bytes=int(last.value(_SENT) - first.value(_SENT)),
        other_messages=grown("grpc_server_msg_sent_total", "Watch", "Snapshot"),
    )


async def _metrics(access: Access, endpoint: str, earlier: Metrics) -> Metrics:
    member_id = int(min(earlier.member_ids(), default="0"), 16)
    async with asyncio.timeout(access.timeout_s):
        return Metrics((await scrape_member(access, endpoint, member_id)).text)
