"""The entries that a stopped member's database lacks. `--force-new-cluster` and `quorate recover` apply all of them.

That includes the entries after the commit index: the leader may have committed and acknowledged them without telling
this member, and a member does not fsync a new commit index by itself.
"""

from quorate.interfaces import NullLog
from quorate.membership.cluster import Cluster
from quorate.membership.v2store import Membership
from quorate.raft.types import ENTRY_NORMAL, NO_LIMIT, REMOVE_NODE, Entry
from quorate.server.shared.raft_log import conf_changes


def is_overwritten(entries: list[Entry], index: int, term: int) -> bool:
    """Return whether a database has applied another entry at `index`, so that the WAL is an earlier copy.

    `term` is that of the database's last entry, or 0 if it is unknown.
    """
    return any(each.index == index and term not in (0, each.term) for each in entries)


def unapplied_entries(entries: list[Entry], index: int, term: int) -> list[Entry]:
    """Return the entries that continue a database whose last entry has this index and term."""
    return [] if is_overwritten(entries, index, term) else [each for each in entries if each.index > index]


def without_removal(entries: list[Entry], member_id: int, commit: int) -> list[Entry]:
    """Return the entries with an empty one in place of each uncommitted removal of a member. Raises CorruptError."""

    def kept(entry: Entry) -> Entry:
        removes = any((change.type, change.node_id) == (REMOVE_NODE, member_id) for change in conf_changes([entry]))
        return Entry(ENTRY_NORMAL, entry.term, entry.index, None) if removes else entry

    return [each if each.index <= commit else kept(each) for each in entries]


def memberships(stored: Membership, unapplied: list[Entry]) -> list[Membership]:
    """Return the stored membership, and the membership after each valid change. Raises CorruptError."""
    cluster, found = Cluster.from_membership(NullLog(), stored, NO_LIMIT), [stored]
    for change in conf_changes(unapplied):
        if change.node_id and cluster.validate(change.type, change.node_id, change.context or b"") is None:
            cluster.apply(change.type, change.node_id, change.context or b"")
            members = {each.id: each.clone() for each in cluster.member_list()}
            found.append(Membership(members, set(cluster.removed), cluster.version))
    return found
