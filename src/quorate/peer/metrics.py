"""Peer network metrics, under etcd's names (metrics.go in rafthttp, snap and membership)."""

from quorate.base.histogram import Histogram
from quorate.membership.cluster import Cluster
from quorate.membership.member import hex_id
from quorate.peer.handler import PeerHandler
from quorate.peer.network import Network, TransferStats

Sample = tuple[str, list[tuple[str, str]], float | Histogram]
"""A family, labels, and a value."""


def samples(network: Network, handler: PeerHandler, cluster: Cluster) -> list[Sample]:
    """Return all samples."""
    found: list[Sample] = []
    local = hex_id(network.identity.member_id)
    for member_id in sorted([*cluster.members, *cluster.removed]):
        known = [("Local", local), ("Remote", hex_id(member_id))]
        found.append(("etcd_network_known_peers", known, int(member_id in cluster.members)))
    for member_id in sorted(network.stats):
        stats = network.stats[member_id]
        remote = hex_id(member_id)
        pair = [("Local", local), ("Remote", remote)]
        peer = network.peers.get(member_id)
        active = peer is not None and peer.active_since_ns != 0
        found.append(("etcd_network_active_peers", pair, int(active)))
        found.append(("etcd_network_disconnected_peers_total", pair, stats.disconnected))
        to, frm = [("To", remote)], [("From", remote)]
        found.append(("etcd_network_peer_sent_bytes_total", to, stats.sent_bytes))
        found.append(("etcd_network_peer_sent_failures_total", to, stats.sent_failures))
        found.append(("etcd_network_peer_received_bytes_total", frm, stats.received_bytes))
        found.append(("etcd_network_peer_received_failures_total", frm, stats.received_failures))
        found.append(("etcd_network_peer_round_trip_time_seconds", to, stats.rtt_seconds))
    for member_id in sorted(network.snapshots_sent):
        _transfers(found, "etcd_network_snapshot_send_", "To", member_id, network.snapshots_sent[member_id])
    for member_id in sorted(network.snapshots_received):
        _transfers(found, "etcd_network_snapshot_receive_", "From", member_id, network.snapshots_received[member_id])
    found.append(("etcd_snap_db_fsync_duration_seconds", [], handler.db_fsync_seconds))
    found.append(("etcd_snap_db_save_total_duration_seconds", [], handler.db_save_seconds))
    return found


def _transfers(found: list[Sample], prefix: str, label: str, member_id: int, stats: TransferStats) -> None:
    labels = [(label, hex_id(member_id))]
    found.append((prefix + "success", labels, stats.success))
    found.append((prefix + "failures", labels, stats.failures))
    found.append((prefix + "inflights_total", labels, stats.inflights))
    found.append((prefix + "total_duration_seconds", labels, stats.seconds))
