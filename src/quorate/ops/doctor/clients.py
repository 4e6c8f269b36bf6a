"""The checks for clients that harm a cluster: watchers that have stopped reading, and repeated large lists."""

from collections import Counter
from collections.abc import Iterator

from quorate.base.units import SECOND, human_bytes
from quorate.client.ranges import range_text
from quorate.ops.doctor import thresholds
from quorate.ops.doctor.finding import WARNING, Found
from quorate.ops.probe.client_load import ClientLoad
from quorate.ops.probe.clients import host_of, user_text
from quorate.ops.probe.state import ClusterState, MemberState

NAMED_MAX = 5  # clients that one check reports; `quorate clients` lists the others
UNNAMED = "Upstream etcd does not report which client it is."


def _loads(state: ClusterState) -> Iterator[tuple[MemberState, ClientLoad]]:
    for member in state.answering():
        if member.clients is not None:
            yield member, member.clients


def _client(address: str, user: str) -> str:
    return f"client {address} (user {user})" if user else f"client {address}"


def _more(count: int, place: int) -> str:
    return f"; {count - NAMED_MAX} more are not shown" if count > NAMED_MAX and place == NAMED_MAX else ""


def stalled_watchers(state: ClusterState) -> Found:
    """Clients that have stopped reading their watch streams."""
    stalled = [
        (member, each)
        for member, load in _loads(state)
        for each in load.backlogged
        if each.stalled_nanos >= thresholds.STALLED_S * SECOND
    ]
    for place, (member, each) in enumerate(stalled[:NAMED_MAX], 1):
        watched = f" on {range_text(each.watch_key, each.watch_range_end)}" if each.watch_key else ""
        lag = f", and it is {each.lag_revisions} revisions behind" if each.lag_revisions else ""
        text = (
            f"{_client(each.address, user_text(each))} has not read its watch{watched} for "
            f"{each.stalled_nanos // SECOND} s: {member.label} holds {human_bytes(each.backlog_bytes)} for it{lag}"
        )
        advice = "Restart or fix this client, because it acts on old data. See `quorate clients --sort backlog`."
        yield WARNING, text + _more(len(stalled), place), advice
    for member, load in _loads(state):
        if load.slow_watchers:
            watchers = "1 watcher was" if load.slow_watchers == 1 else f"{load.slow_watchers} watchers were"
            text = f"{watchers} behind on {member.label} in two samples {load.seconds:.0f} s apart"
            yield WARNING, text, f"Restart or fix the clients that have stopped reading. {UNNAMED}"


def heavy_listers(state: ClusterState) -> Found:
    """Clients that read the same large range again and again, on any connection to any member."""
    counts: Counter[tuple[str, str, bytes, bytes]] = Counter()
    sizes: Counter[tuple[str, str, bytes, bytes]] = Counter()
    for _, load in _loads(state):
        for each in load.listing:
            for listed in each.lists:
                name = host_of(each), user_text(each), listed.key, listed.range_end
                counts[name] += listed.count
                sizes[name] += listed.size
    heavy = [
        name for name, size in sizes.most_common() if size >= thresholds.LIST_BYTES and counts[name] >= thresholds.LISTS
    ]
    advice = "Change the client to list once and then watch, or to read fewer keys."
    for place, name in enumerate(heavy[:NAMED_MAX], 1):
        host, user, key, end = name
        text = (
            f"{_client(host, user)} listed {range_text(key, end)} {counts[name]} times in the last minute "
            f"({human_bytes(sizes[name])} in total)"
        )
        yield WARNING, text + _more(len(heavy), place), f"{advice} See `quorate clients --sort lists`."
    for member, load in _loads(state):
        if _lists_repeatedly(load, member.status.dbSizeInUse):
            text = (
                f"{member.label} sent {human_bytes(load.sent_bytes)} for {load.ranges} ranges in "
                f"{load.seconds:.0f} s, although its database holds only {human_bytes(member.status.dbSizeInUse)}"
            )
            yield WARNING, text, f"{advice} {UNNAMED}"


def _lists_repeatedly(load: ClientLoad, in_use: int) -> bool:
    """Return whether an upstream member sent more than single lists, or its watches and snapshots, can explain."""
    listed = load.sent_bytes - load.other_messages * thresholds.LIST_RESPONSE_BYTES
    return load.ranges > 0 and listed >= max(
        thresholds.UPSTREAM_LIST_BYTES, thresholds.UPSTREAM_LISTS * in_use, load.ranges * thresholds.LIST_RESPONSE_BYTES
    )
