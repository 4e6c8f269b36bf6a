"""The Raft entries that a start writes itself: for a new cluster, for `--force-new-cluster`, and as padding.

A new cluster's log starts identically on every member, with one committed configuration change per member (term 1,
indexes 1 to n, sorted by ID). `--force-new-cluster` appends changes that remove all other members. A log that ends
before its database's index is padded with empty entries.

Source: etcd's server/etcdserver/bootstrap.go, raft's bootstrap.go, server/storage/util.go.
"""

from quorate.membership.cluster import ADD_LEARNER_NODE, ADD_NODE, REMOVE_NODE, Cluster
from quorate.membership.member import Member, member_json, promote_json
from quorate.raft.codec import encode_conf_change
from quorate.raft.types import ENTRY_CONF_CHANGE, ENTRY_NORMAL, ConfChange, Entry, HardState, Snapshot
from quorate.server.shared.raft_log import conf_changes

_LOST_PEER_URL = "http://localhost:2380"
"""The peer URL for a member whose own record is lost. etcd uses the same URL."""


def first_entries(cluster: Cluster) -> tuple[HardState, list[Entry]]:
    """Return the state and the entries with which a new cluster of these members begins."""
    entries = []
    for index, member in enumerate(cluster.member_list(), 1):
        data = encode_conf_change(ConfChange(0, ADD_NODE, member.id, member_json(member)))
        entries.append(Entry(ENTRY_CONF_CHANGE, 1, index, data))
    return HardState(1, 0, len(entries)), entries


def named_members(snapshot: Snapshot | None, entries: list[Entry]) -> dict[int, bool]:
    """Return the members after a snapshot and the entries that follow it, as a map from ID to "is a voter"."""
    votes: dict[int, bool] = {}
    if snapshot is not None:
        votes |= dict.fromkeys(snapshot.conf_state.learners, False)
        votes |= dict.fromkeys(snapshot.conf_state.voters, True)
    for change in conf_changes(entries):
        if change.type in (ADD_NODE, ADD_LEARNER_NODE):
            votes[change.node_id] = change.type == ADD_NODE
        elif change.type == REMOVE_NODE:
            votes.pop(change.node_id, None)
    votes.pop(0, None)
    return votes


def filling_entries(last: int, index: int, term: int) -> list[Entry]:
    """Return empty entries from `last` + 1 to `index`."""
    return [Entry(ENTRY_NORMAL, term, number, None) for number in range(last + 1, index + 1)]


def force_new_cluster_entries(votes: dict[int, bool], local_id: int, term: int, index: int) -> list[Entry]:
    """Return the changes, starting after `index`, that leave `local_id` as the only member and a voter."""
    changes = []
    if not votes.get(local_id):
        # This comes first, because Raft must always have a voter.
        context = promote_json(local_id) if local_id in votes else member_json(Member(local_id, [_LOST_PEER_URL]))
        changes.append(ConfChange(0, ADD_NODE, local_id, context))
    changes += [ConfChange(0, REMOVE_NODE, member_id) for member_id in sorted(votes) if member_id != local_id]
    return [
        Entry(ENTRY_CONF_CHANGE, term, index + 1 + place, encode_conf_change(change))
        for place, change in enumerate(changes)
    ]
