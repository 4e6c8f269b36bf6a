"""Faults that the tests of doctor inject into the state of a healthy cluster."""

from collections.abc import Callable

from quorate.base.permissions import Grant
from quorate.ops.doctor.finding import ERROR, WARNING
from quorate.ops.probe.auth import Conflict
from quorate.ops.probe.client_load import ClientLoad
from quorate.ops.probe.metrics import Growth, Metrics
from quorate.ops.probe.ports import PortProbe
from quorate.ops.probe.state import ClusterState, MemberState
from quorate.proto import rpc_pb2 as pb
from quorate.tls.validity import Validity
from tests.support.doctor import DAY, HEALTHY_METRICS, NOW
from tests.support.metrics import DECLARED, family_of


def with_metrics(text: str) -> Callable[[ClusterState], None]:
    """Return a function that injects a fault by setting the metrics in `text` on the second member."""

    def inject(state: ClusterState) -> None:
        names = {line.partition(" ")[0] for line in text.splitlines()}
        unknown = set(map(family_of, names)) - DECLARED
        assert not unknown, f"no member exports {unknown}"
        kept = [line for line in HEALTHY_METRICS.splitlines() if line.partition(" ")[0] not in names]
        state.members[1].metrics = Metrics("\n".join([*kept, text]))

    return inject


def volume(free: float, size: float) -> Callable[[ClusterState], None]:
    return with_metrics(
        f'quorate_volume_free_bytes{{volume="wal"}} {free}\nquorate_volume_size_bytes{{volume="wal"}} {size}'
    )


def slow(metric: str) -> Callable[[ClusterState], None]:
    buckets = {"0.008": 10, "0.512": 100, "1.024": 1000, "+Inf": 1000}
    lines = [f'{metric}_bucket{{le="{bound}"}} {count}' for bound, count in buckets.items()]
    return with_metrics("\n".join([*lines, f"{metric}_count 1000"]))


def with_status(field: str, value: object, member: int = 1) -> Callable[[ClusterState], None]:
    """Return a function that injects a fault by changing one member's status response."""

    def inject(state: ClusterState) -> None:
        setattr(state.members[member].status, field, value)

    return inject


def listed(**fields: object) -> Callable[[ClusterState], None]:
    """Return a function that adds members 4 and 5 to the member list. `fields` overrides attributes of member 5."""

    def inject(state: ClusterState) -> None:
        plain = {"name": "new", "clientURLs": ["https://10.0.0.9:2379"], "peerURLs": ["https://10.0.0.9:2380"]}
        for member in state.members:
            member.members = [*member.members, pb.Member(ID=4, **plain), pb.Member(ID=5, **{**plain, **fields})]

    return inject


def fault(attribute: str, value: object) -> Callable[[ClusterState], None]:
    return lambda state: setattr(state, attribute, value)


def at_member(attribute: str, value: object) -> Callable[[ClusterState], None]:
    return lambda state: setattr(state.members[1], attribute, value)


def unresponsive(*numbers: int, down: bool = True) -> Callable[[ClusterState], None]:
    def inject(state: ClusterState) -> None:
        for number in numbers:
            state.members[number - 1].error, state.members[number - 1].down = "connection refused", down

    return inject


def _only_learners_respond(state: ClusterState) -> None:
    """Simulate a cluster in which only long-running learners respond to doctor.

    Learners do not serve the member list, and their metrics do not show whether snapshots were taken from the voters.
    """
    for member in state.members:
        member.members = []
        text = HEALTHY_METRICS.replace("1780000000", "1779000000")
        member.metrics = Metrics(f'{text}etcd_network_active_peers{{Local="2",Remote="1"}} 1\n')


def _other_cluster(state: ClusterState) -> None:
    status = pb.StatusResponse(header=pb.ResponseHeader(cluster_id=8))
    state.others = [MemberState("https://10.0.0.9:2379", 9, status=status)]


def shorter_member_list(state: ClusterState) -> None:
    state.members[2].members = state.members[2].members[:2]


def connected(*pairs: tuple[int, int]) -> Callable[[ClusterState], None]:
    """Set the active peer connections, given as pairs of member IDs (from, to)."""

    def inject(state: ClusterState) -> None:
        for member in state.members:
            peers = [other for one, other in pairs if one == member.id]
            lines = [f'etcd_network_active_peers{{Local="{member.id}",Remote="{peer}"}} 1\n' for peer in peers]
            member.metrics = Metrics(HEALTHY_METRICS + "".join(lines))

    return inject


def two_voters(state: ClusterState) -> None:
    state.members.pop()
    for member in state.members:
        member.members = member.members[:2]


def add_learner(state: ClusterState) -> None:
    for member in state.members:
        member.members = [
            *member.members,
            pb.Member(
                ID=4,
                name="l",
                isLearner=True,
                clientURLs=["https://10.0.0.4:2379"],
                peerURLs=["https://10.0.0.4:2380"],
            ),
        ]
    status = pb.StatusResponse()
    status.CopyFrom(state.members[0].status)
    status.isLearner = True
    state.members.append(MemberState("https://10.0.0.4:2379", 4, status=status, metrics=Metrics(HEALTHY_METRICS)))


def start_downgrade(state: ClusterState) -> None:
    state.members[0].status.downgradeInfo.enabled = True
    state.members[0].status.downgradeInfo.targetVersion = "3.6.0"


def _fragmented(state: ClusterState) -> None:
    state.members[1].status.dbSize = 500 << 20


def _old(state: ClusterState) -> None:
    for member in state.members:
        member.status.version = "3.4.30"


def plaintext_clients(state: ClusterState) -> None:
    for member in state.members[0].members:
        member.clientURLs[:] = [url.replace("https", "http") for url in member.clientURLs]


def _plaintext_peers(state: ClusterState) -> None:
    for member in state.members[0].members:
        member.peerURLs[:] = [url.replace("https", "http") for url in member.peerURLs]


def _other_history(state: ClusterState) -> None:
    state.members[0].foreign = [state.members[2].id]


def _waiting(state: ClusterState) -> None:
    state.members[2].error, state.members[2].down = "etcdserver: member is waiting: start m1", True


def _hot(state: ClusterState) -> None:
    state.hot_key, state.hot_writes_s = b"/counter", 500.0


def _no_backup(state: ClusterState) -> None:
    for member in state.members:
        member.metrics = Metrics(HEALTHY_METRICS.replace("1780000000", "1779000000"))


FAULTS: dict[str, tuple[str, Callable[[ClusterState], None]]] = {
    "histories-differ": (ERROR, _other_history),
    "members-waiting": (ERROR, _waiting),
    "members-down": (ERROR, unresponsive(2)),
    "members-unknown": (WARNING, _only_learners_respond),
    "no-leader": (ERROR, with_status("leader", 0)),
    "no-agreement": (ERROR, fault("has_quorum", False)),
    "stuck": (ERROR, at_member("agrees", False)),
    "leaders-differ": (ERROR, with_status("leader", 2)),
    "clusters-differ": (ERROR, _other_cluster),
    "member-lists-differ": (ERROR, shorter_member_list),
    "peers-apart": (WARNING, connected((1, 2), (1, 3), (2, 1), (3, 1))),
    "leader-changes": (
        WARNING,
        with_metrics("etcd_server_leader_changes_seen_total 500"),
    ),
    "lagging": (WARNING, with_status("raftAppliedIndex", 10)),
    "even-voters": (WARNING, two_voters),
    "unstarted": (ERROR, listed(clientURLs=[])),
    "learners": (WARNING, add_learner),
    "versions-differ": (WARNING, with_status("version", "3.6.17")),
    "old-version": (WARNING, _old),
    "downgrade-open": (WARNING, start_downgrade),
    "corrupt": (ERROR, fault("alarms", [pb.AlarmMember(memberID=1, alarm=pb.CORRUPT)])),
    "no-space": (ERROR, fault("alarms", [pb.AlarmMember(memberID=1, alarm=pb.NOSPACE)])),
    "prefix-growth": (WARNING, with_metrics('quorate_prefix_growth_bytes{prefix="/a/",state="growing"} 1')),
    "quota": (WARNING, with_status("dbSizeQuota", 1_200_000)),
    "filling": (WARNING, at_member("growth", Growth(1 << 30, 3 * 86400.0))),
    "volume-space": (WARNING, volume(500e6, 8e9)),
    "fragmented": (WARNING, _fragmented),
    "history": (WARNING, lambda state: setattr(state.members[1].status.header, "revision", 20_000_000)),
    "many-leases": (WARNING, fault("leases", 20_000)),
    "hot-key": (WARNING, _hot),
    "backups": (WARNING, _no_backup),
    "continuous-backup": (WARNING, with_metrics("quorate_backup_last_upload_timestamp_seconds 0")),
    "stalled-watchers": (WARNING, at_member("clients", ClientLoad(seconds=3, slow_watchers=2))),
    "heavy-listers": (WARNING, at_member("clients", ClientLoad(seconds=3, ranges=100, sent_bytes=10**10))),
    "slow-sync": (WARNING, slow("etcd_disk_wal_fsync_duration_seconds")),
    "slow-commit": (WARNING, slow("etcd_disk_backend_commit_duration_seconds")),
    "slow-peers": (WARNING, slow("etcd_network_peer_round_trip_time_seconds")),
    "slow-applies": (WARNING, with_metrics("etcd_server_slow_apply_total 5000\n")),
    "waiting": (WARNING, with_metrics("etcd_server_proposals_pending 4000\n")),
    "saturation": (WARNING, with_metrics("quorate_loop_cpu_ratio 0.9\nquorate_loop_turn_cpu_seconds 0.004\n")),
    "descriptors": (WARNING, with_metrics("process_open_fds 850\n")),
    "audit-log": (WARNING, with_metrics("quorate_audit_failing 1\n")),
    "slow-watchers": (WARNING, with_metrics("etcd_debugging_mvcc_pending_events_total 1e+06\n")),
    "internal-errors": (WARNING, with_metrics('quorate_internal_errors_total{part="audit"} 2\n')),
    "member-certificate": (WARNING, at_member("certificate", Validity(NOW - 345 * DAY, NOW + 20 * DAY))),
    "client-certificate": (ERROR, fault("client_certificate", Validity(NOW - 366 * DAY, NOW - DAY))),
    "authority-certificate": (WARNING, fault("authorities", {"CN=ca": Validity(NOW - 3630 * DAY, NOW + 20 * DAY)})),
    "open-to-all": (WARNING, plaintext_clients),
    "open-peers": (WARNING, _plaintext_peers),
    "peer-urls": (ERROR, at_member("peer_port", PortProbe(plaintext=True))),
    "role-conflicts": (
        WARNING,
        fault("conflicts", [Conflict("dev", [Grant(0, b"a", b""), Grant(2, b"a", b"")])]),
    ),
    "clocks": (WARNING, at_member("clock_s", -30.0)),
}
