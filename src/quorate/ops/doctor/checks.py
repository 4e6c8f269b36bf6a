"""What `etcdctl doctor` looks for: each check tells what is wrong, how it is known, and what mends it.

A check is a function that takes a cluster's state and gives its findings; the name of a finding is the function's. What
needs metrics is silent about members whose metrics could not be read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import combinations

from quorate.base.units import human_bytes
from quorate.errors import NOT_SUPPORTED_FOR_LEARNER
from quorate.ops.doctor.divergence import DECIDE, TWO_CLUSTERS, corrupt, doubt_of
from quorate.ops.doctor.finding import ERROR, WARNING, Finding, Found
from quorate.ops.doctor.security import (
    authority_certificate,
    client_certificate,
    member_certificate,
    open_peers,
    open_to_all,
    peer_urls,
)
from quorate.ops.doctor.split_brain import STARTED, leaders_of, lists_differ, names_of, others_of_one_id
from quorate.ops.probe.cluster import RECENT, ClusterState, MemberState
from quorate.ops.probe.metrics import SYNCS, Metrics, quota_of
from quorate.proto import rpc_pb2 as pb

CLOCK_S = 2.0
SETTLED_S = 15  # within which members that have just started find each other
LAG_ENTRIES = 5000
HISTORY_REVISIONS = 10_000_000
LEASES = 10_000
HOT_WRITES_S = 100
BACKUP_DAYS = 7
WATCHED_S, FORESEEN = 600, 24  # growth tells something after so long, and for so many times as long
SMALL_BYTES = 100_000_000  # databases below are not worth a defragmentation
OBSERVATIONS = 100  # fewer say nothing about the slowest of a hundred
SYNC_S, COMMIT_S, PEER_S = 0.1, 0.25, 0.25
OLDEST = (3, 5)
LOSING = ("3.5.0", "3.5.1", "3.5.2")
LOOK = "see `journalctl -u etcd` there"
SNAPSHOTS = "etcd_disk_backend_snapshot_duration_seconds"


def run_checks(state: ClusterState) -> list[Finding]:
    """Return what all checks find, errors first."""
    found = [Finding(check.__name__.replace("_", "-"), *each) for check in CHECKS for each in check(state)]
    return sorted(found, key=lambda finding: finding.severity != ERROR)


def _metrics(state: ClusterState) -> Iterator[tuple[MemberState, Metrics]]:
    for member in state.answering():
        if member.metrics is not None:
            yield member, member.metrics


# -- Consensus


def members_down(state: ClusterState) -> Found:
    down = [member for member in state.members if member.down]
    if not down:
        return
    voters, running = len(state.voters()), state.running_voters()
    spare = state.spare_voters()
    then = "nothing can be written" if spare < 0 else "one more stops all writes" if spare == 0 else "writes go on"
    if running == voters:  # those are learners
        spare, then = 1, "none of which has a vote"
    reasons = "; ".join([f"{member.endpoint}: {member.error}" for member in down])
    if doubt_of(state):
        advice = "copy its data directory, which the others may spoil, for they differ; then start it; remove nobody"
    elif running == voters:
        advice = f"start it, or {LOOK}; one that is lost for good: `etcdctl member remove`, then add it with --learner"
    elif spare >= 0:
        advice = f"start it, or {LOOK}; one that is lost for good: replace it as docs/backup.md tells"
    elif 2 * len(state.started_voters()) > voters:
        advice = f"start the members that are down, or {LOOK}; if they are lost for good, see docs/backup.md"
    else:
        advice = (
            "start all members, those that were added, too; if they cannot be: `etcd --force-new-cluster` once on the "
            "one that has the most (docs/backup.md)"
        )
    text = f"{len(down)} of {len(state.members)} do not answer, {then} ({reasons})"
    yield ERROR if spare <= 0 else WARNING, text, advice


def members_unknown(state: ClusterState) -> Found:
    """Learners that were asked alone: they do not tell who else there is."""
    if state.listed() or any(member.is_proxy for member in state.answering()):
        return
    learners = f"only learners were asked ({names_of(state.answering())}), which do not tell who the members are"
    told = [metrics.peers() for _, metrics in _metrics(state)]
    if told and not any(told):
        yield ERROR, f"{learners} and reach none of them", "start the others, and see that all reach each other"
    else:
        yield WARNING, learners, "name a voting member in --endpoints"


def no_leader(state: ClusterState) -> Found:
    lost = [member for member in state.answering() if not member.status.leader]
    if lost:
        advice = "see that more than half of the members run and reach each other"
        yield ERROR, f"no leader is known to {names_of(lost)}", advice


def no_agreement(state: ClusterState) -> Found:
    """Members that run and follow a leader who runs, and get nothing done."""
    down = {member.id for member in state.members if member.down}
    leaders = {member.status.leader for member in state.answering()} - {0} - down
    enough = 2 * state.running_voters() >= len(state.voters())  # of a proxy both are 0
    if state.has_quorum is False and leaders and enough:
        text = "members answer, but agree on nothing: writes and linearizable reads fail"
        yield ERROR, text, "look at their disks and the network between them"


def stuck(state: ClusterState) -> Found:
    """Members that follow the leader and get nothing done while others do: they answer, and have no part in writes."""
    for member in state.stuck():
        spare = state.spare_voters()
        then = "one more that fails stops all writes" if spare == 0 else f"{spare} more may fail"
        text = f"{member.endpoint} answers, but no linearizable read gets done there: it counts as down, and {then}"
        yield ERROR, text, f"look at the disk of its log, which may hang, and at its network; {LOOK}"


def leaders_differ(state: ClusterState) -> Found:
    leaders = leaders_of(state)
    if len(leaders) > 1:
        named = ", ".join([f"{leader:x}" for leader in sorted(leaders)])
        yield ERROR, f"members follow different leaders: {named}", "if it lasts, see that all peers reach each other"


def clusters_differ(state: ClusterState) -> Found:
    """Endpoints of several clusters, of which only the first is looked at; they may have one id."""
    if len(state.clusters) > 1:
        named = ", ".join([f"{cluster:x} ({', '.join(endpoints)})" for cluster, endpoints in state.clusters.items()])
        yield ERROR, f"the endpoints lead to different clusters: {named}", "name the endpoints of one cluster"
    if apart := others_of_one_id(state):
        here = [member for member in state.answering() if member not in apart]
        text = f"these endpoints lead to separate clusters with the same id: {names_of(here)} | {names_of(apart)}"
        yield ERROR, text, f"ask each by itself; {DECIDE}"


def member_lists_differ(state: ClusterState) -> Found:
    """Members that do not agree on who belongs to the cluster."""
    if lists_differ(state):
        telling = [member for member in state.answering() if member.members]
        sizes = ", ".join([f"{member.endpoint} knows {len(member.members)}" for member in telling])
        text = f"members disagree on who belongs to the cluster: {sizes}"
        yield ERROR, text, f"if it lasts, {TWO_CLUSTERS}"


def peers_apart(state: ClusterState) -> Found:
    """Members that run and do not reach each other. While a third one leads, nothing else shows it."""
    known = {member.ID for member in state.listed()}
    settled = [
        (member, metrics.peers() | (member.before.peers() if member.before else set()))
        for member, metrics in _metrics(state)
        if member.id in known and metrics.has_met_peers() and state.now.timestamp() - metrics.value(STARTED) > SETTLED_S
    ]
    for (one, reached), (other, reaching) in combinations(settled, 2):
        if f"{other.id:x}" not in reached or f"{one.id:x}" not in reaching:
            text = f"{one.endpoint} and {other.endpoint} do not reach each other: if the leader fails, none may follow"
            advice = "see that firewalls let both through, and that the peer URLs in `etcdctl member list` are right"
            yield WARNING, text, advice


def leader_changes(state: ClusterState) -> Found:
    """Elections again and again: more than a restart of all members brings, one by one."""
    name = "etcd_server_leader_changes_seen_total"
    for member, metrics in _metrics(state):
        changes, hours = metrics.value(name), (state.now.timestamp() - metrics.value(STARTED)) / 3600
        recent = changes - (member.before or metrics).value(name)
        if recent >= 2 or changes > max(2 * len(state.members), 3 * hours):
            many, when = (recent, "just now") if recent >= 2 else (changes, f"in {hours:.1f} hours")
            advice = "look for slow disks, a busy network or processor; or raise --election-timeout"
            yield WARNING, f"{member.endpoint} has seen {many:.0f} changes of the leader {when}", advice
            return


def lagging(state: ClusterState) -> Found:
    """Members that apply late."""
    last = max([member.status.raftIndex for member in state.answering()], default=0)
    for member in state.answering():
        behind = last - member.status.raftAppliedIndex
        if behind > LAG_ENTRIES:
            yield WARNING, f"{member.endpoint} is {behind} entries behind", "see its disk and its link to the leader"


def even_voters(state: ClusterState) -> Found:
    """A voter that costs more than it gives."""
    voters = len(state.voters())
    if voters and voters % 2 == 0 and state.running_voters() == voters and state.has_quorum and not doubt_of(state):
        text = f"{voters} voting members survive the loss of {(voters - 1) // 2}, as {voters - 1} would"
        yield WARNING, text, "`etcdctl member add` one, or remove one"


def unstarted(state: ClusterState) -> Found:
    """Members that have never started, whether they were added or there from the beginning."""
    led, started = any(each.status.leader for each in state.answering()), state.started()
    for member in state.listed():
        if member not in started:
            text = f"member {member.ID:x} ({', '.join(member.peerURLs)}) has never started"
            needed = not member.isLearner and state.spare_voters() == 0
            remove = f"`etcdctl member remove {member.ID:x}`"
            advice = f"start it, or {remove}" if led else f"start it; {remove} works once there is a leader"
            yield (
                ERROR if needed else WARNING,
                f"{text}, and if one more fails, nothing can be written" if needed else text,
                "start it" if doubt_of(state) else advice,
            )


def learners(state: ClusterState) -> Found:
    """Learners that run. One that is down is no candidate, and one whose data may be damaged neither."""
    down = {member.id for member in state.members if member.down}
    for member in state.started_learners():
        if member.ID not in down and not doubt_of(state):
            yield WARNING, f"{member.name} is still a learner and has no vote", _promotion(state, member)


def _promotion(state: ClusterState, learner: pb.Member) -> str:
    """Return what to do with a learner. Where it has a vote, the others must still suffice without it."""
    voters, running = len(state.voters()), state.running_voters()
    if running < voters or state.has_quorum is False:
        return "start all members that have a vote before you promote it"
    if running <= (voters + 1) // 2:
        return "leave it, unless a third member follows: of two that have a vote, neither may fail"
    last = max([member.status.raftIndex for member in state.answering()], default=0)
    for member in state.answering():
        if member.id == learner.ID and last - member.status.raftAppliedIndex <= min(last // 10, LAG_ENTRIES):
            return f"`etcdctl member promote {learner.ID:x}`"
    if any(NOT_SUPPORTED_FOR_LEARNER.text in each.error for each in state.members if each.id == learner.ID):
        # It lets nobody log in, who could ask how far it is.
        return f"`etcdctl member promote {learner.ID:x}`, which is refused while it lacks too many entries of the log"
    return "see that it answers, and has all entries of the log, before you promote it"


# -- Versions


def versions_differ(state: ClusterState) -> Found:
    versions = {member.status.version for member in state.answering()}
    if len(versions) > 1:
        advice = "finish the upgrade"
        if any(member.status.downgradeInfo.enabled for member in state.answering()):
            advice = "finish the downgrade"
        elif any(each.startswith("3.5.") for each in versions):
            advice += ": first all to the newest 3.5, then on"
        if any(member.down for member in state.members):
            advice = f"first start all members, then {advice}"
        yield WARNING, f"members run different versions: {', '.join(sorted(versions))}", advice


def old_version(state: ClusterState) -> Found:
    """Versions that get no mends any more, and releases that lose data."""
    losing = [each for each in state.answering() if each.status.version in LOSING]
    if losing:
        text = f"{names_of(losing)} runs {losing[0].status.version}, which can skip writes after a crash"
        yield WARNING, text, "upgrade to the newest 3.5 first, one member after the other"
    old = [each for each in state.answering() if tuple(map(int, each.status.version.split(".")[:2])) < OLDEST]
    if old:
        text = f"{names_of(old)} runs {old[0].status.version}, which nobody maintains"
        yield WARNING, text, "upgrade, one minor version at a time"


def downgrade_open(state: ClusterState) -> Found:
    """A downgrade that was begun and neither finished nor cancelled."""
    targets = {m.status.downgradeInfo.targetVersion for m in state.answering() if m.status.downgradeInfo.enabled}
    for target in targets:
        yield WARNING, f"a downgrade to {target} is under way", "finish it, or `etcdctl downgrade cancel`"


# -- Space


def no_space(state: ClusterState) -> Found:
    if any(alarm.alarm == pb.NOSPACE for alarm in state.alarms):
        advice = (
            "`etcdctl compaction REVISION`, `etcdctl defrag --cluster`; where the database stays nearly full, delete "
            "keys (`etcdctl du` shows which take the space) or raise --quota-backend-bytes; then `etcdctl alarm disarm`"
        )
        if doubt := doubt_of(state):  # to disarm lifts CORRUPT, too, and a compaction takes what could be compared
            advice = f"see {doubt} first; until then neither disarm nor compact"
        yield ERROR, "the alarm NOSPACE is raised: the database is full, and nothing can be written", advice


def _defrag(member: MemberState) -> str:
    return f"`etcdctl --endpoints={member.endpoint} defrag`, one member after the other"


def quota(state: ClusterState) -> Found:
    """Databases that are nearly full, or that will be long before the others."""
    largest = max([quota_of(member.status, member.metrics) for member in state.answering()], default=0)
    for member in state.answering():
        size, limit = member.status.dbSize, quota_of(member.status, member.metrics)
        if limit and size >= 0.8 * limit:
            free = size - member.status.dbSizeInUse
            advice = _defrag(member) if free > size // 4 else "delete or compact, or raise --quota-backend-bytes"
            if doubt := doubt_of(state):
                advice = f"see {doubt} first; until then do not compact"
            text = f"{member.endpoint} has filled {100 * size // limit}% of its {human_bytes(limit)}"
            yield ERROR if size >= 0.95 * limit else WARNING, text, advice
        elif limit and 2 * limit <= largest:
            text = f"{member.endpoint} takes {human_bytes(limit)}, others take {human_bytes(largest)}"
            yield (
                WARNING,
                f"{text}: once it is full, nobody can write",
                "the same --quota-backend-bytes for all members",
            )


def filling(state: ClusterState) -> Found:
    """Databases that will be full before long."""
    for member in state.answering():
        growth, limit = member.growth, quota_of(member.status, member.metrics)
        if growth is None or growth.size <= 0 or growth.seconds < WATCHED_S or not limit:
            continue
        left_s = max(limit - member.status.dbSizeInUse, 0) * growth.seconds / growth.size
        if left_s < min(FORESEEN * growth.seconds, 7 * 86400):
            days, hours = divmod(round(left_s / 3600), 24)
            when = f"{days} day{'s' * (days > 1)}" if days else f"{hours} hour{'s' * (hours != 1)}"
            speed = human_bytes(int(growth.size * 3600 / growth.seconds))
            text = f"{member.endpoint} will be full in about {when}: its database grows by {speed} an hour"
            yield WARNING, text, "`etcdctl du` shows what takes the space; compact more often, or raise the quota"


def fragmented(state: ClusterState) -> Found:
    """Files with more holes than content."""
    for member in state.answering():
        size, used = member.status.dbSize, member.status.dbSizeInUse
        if size > SMALL_BYTES and used < size // 2:
            text = f"{member.endpoint} uses {human_bytes(used)} of a file of {human_bytes(size)}"
            yield WARNING, text, _defrag(member)


def history(state: ClusterState) -> Found:
    """History that nobody compacts."""
    for member, metrics in _metrics(state):
        kept = member.status.header.revision - max(metrics.value("etcd_debugging_mvcc_compact_revision"), 0)
        if kept > HISTORY_REVISIONS:
            yield WARNING, f"{kept:.0f} revisions of history are kept", "set --auto-compaction-retention, or compact"
            return


def many_leases(state: ClusterState) -> Found:
    if state.leases > LEASES:
        yield WARNING, f"{state.leases} leases are alive", "let clients share a lease, and revoke those they leave"


def hot_key(state: ClusterState) -> Found:
    """A key that takes all writes, each of which stays as history."""
    if state.hot_writes_s >= HOT_WRITES_S:
        name = state.hot_key.decode(errors="backslashreplace")
        advice = "write it less often, or keep what changes so fast elsewhere; compact often"
        yield WARNING, f"one key is written {state.hot_writes_s:.0f} times a second: {name}", advice


def backups(state: ClusterState) -> Found:
    """Members from which nobody has taken a snapshot."""
    told = [metrics for _, metrics in _metrics(state)]
    if (
        not state.listed()
        or len(told) < len(state.members)
        or any(metrics.value(f"{SNAPSHOTS}_count") for metrics in told)
    ):
        return
    started = max([metrics.value(STARTED) for metrics in told], default=0)
    days = (state.now.timestamp() - started) / 86400
    if started and days > BACKUP_DAYS:
        advice = "`etcdctl snapshot save FILE` every day, and keep the files on another machine"
        yield WARNING, f"nobody has saved a snapshot in the {days:.0f} days that the members run", advice


# -- Speed


def _slow(state: ClusterState, metric: str, limit_s: float, what: str, advice: str) -> Found:
    """Judge by all durations since a member's start, and by those that were seen now: it may be slow since today."""
    for member, metrics in _metrics(state):
        durations = metrics.histogram(metric)
        recent = durations.since((member.before or metrics).histogram(metric))
        usual, slowest = recent.quantile(0.5) or 0, durations.quantile(0.99) or 0
        if usual > limit_s and recent.count >= RECENT:
            text = f"half of the {what} now take about {usual * 1000:.0f} ms or longer"
        elif slowest > limit_s and durations.count >= OBSERVATIONS:
            text = f"1 of 100 {what} takes about {slowest * 1000:.0f} ms or longer"
        else:
            continue
        yield WARNING, f"{member.endpoint}: {text}", advice


def slow_sync(state: ClusterState) -> Found:
    """A disk that is slow to keep the log."""
    advice = (
        "a faster disk, or one for the log alone: stop the member, move its folder member/wal there, and only then "
        "start it with --wal-dir, which names the folder"
    )
    yield from _slow(state, SYNCS, SYNC_S, "syncs of the log", advice)


def slow_commit(state: ClusterState) -> Found:
    """A disk that is slow to keep the database."""
    advice = "a faster disk, or fewer other writers on it"
    yield from _slow(state, "etcd_disk_backend_commit_duration_seconds", COMMIT_S, "commits of the database", advice)


def slow_peers(state: ClusterState) -> Found:
    """A network that is slow between members."""
    advice = (
        "look at the network between the members; over long distances raise --heartbeat-interval to what is usual "
        "there, and --election-timeout to ten times as much: with less than five times a member does not start"
    )
    yield from _slow(state, "etcd_network_peer_round_trip_time_seconds", PEER_S, "round trips to a peer", advice)


def slow_applies(state: ClusterState) -> Found:
    for member, metrics in _metrics(state):
        slow, applied = (metrics.value(f"etcd_server_{name}_total") for name in ("slow_apply", "proposals_applied"))
        if slow >= OBSERVATIONS and slow > 0.01 * applied:
            text = f"{member.endpoint} was slow with {slow:.0f} of {applied:.0f} requests"
            yield WARNING, text, "smaller transactions and deletions, and a faster processor"


def waiting(state: ClusterState) -> Found:
    """Writes that queue."""
    for member, metrics in _metrics(state):
        pending = metrics.value("etcd_server_proposals_pending")
        if pending > 1000:
            text = f"{pending:.0f} writes wait on {member.endpoint}"
            yield WARNING, text, "slow down the clients, or speed up the disks"


def descriptors(state: ClusterState) -> Found:
    """A process that will run out of descriptors."""
    for member, metrics in _metrics(state):
        used, limit = metrics.value("process_open_fds"), metrics.value("process_max_fds")
        if limit and used > 0.8 * limit:
            text = f"{member.endpoint} has {used:.0f} of {limit:.0f} descriptors open"
            yield WARNING, text, "raise its limit (LimitNOFILE=), and look for clients that never close"


def slow_watchers(state: ClusterState) -> Found:
    for member, metrics in _metrics(state):
        pending = metrics.value("etcd_debugging_mvcc_pending_events_total")
        if pending > 100_000:
            text = f"{pending:.0f} events wait for slow watchers on {member.endpoint}"
            yield WARNING, text, "find the clients that read too slowly"


# -- Clocks


def clocks(state: ClusterState) -> Found:
    """Clocks that differ: leases, tokens and logs suffer."""
    shown = {member.endpoint: member.clock_s for member in state.answering() if member.metrics is not None}
    if len(shown) > 1 and max(shown.values()) - min(shown.values()) > CLOCK_S:
        late, early = min(shown, key=lambda each: shown[each]), max(shown, key=lambda each: shown[each])
        text = f"the clocks of {early} and {late} are {shown[early] - shown[late]:.0f} s apart"
        yield WARNING, text, "let all machines take the time from the network (chrony, ntpd)"


CHECKS: tuple[Callable[[ClusterState], Found], ...] = (
    members_down, members_unknown, no_leader, no_agreement, stuck, leaders_differ, clusters_differ, member_lists_differ,
    peers_apart, leader_changes, lagging, even_voters, unstarted, learners, versions_differ, old_version,
    downgrade_open, corrupt, no_space, quota, filling, fragmented, history, many_leases, hot_key, backups, slow_sync,
    slow_commit, slow_peers, slow_applies, waiting, descriptors, slow_watchers, member_certificate, client_certificate,
    authority_certificate, open_to_all, open_peers, peer_urls, clocks,
)  # fmt: skip
