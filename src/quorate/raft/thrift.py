"""Sends fewer messages than etcd-io/raft does. With few requests in flight, their number decides the CPU time.

In a cluster of three, etcd-io/raft takes eight messages for a write, and four for a read on the leader. These rules
make that six and two. Entries and the commit index are never delayed, because a follower's watchers wait for both.
The quorums are the same. The peers need not know the rules, so they may be upstream members.

With `Config.thrifty`:

- A follower does not repeat its acknowledgement for an append that only advances its commit index. If the first one was
  lost, the empty append after the next heartbeat gets a response.
- The leader sends that empty append once per heartbeat interval, and not after each heartbeat that confirms a read.
- A voter's read needs no heartbeats if that voter and the leader are a quorum (`confirms_itself`).

While the caller sets `Raft.may_defer`, the heartbeats for a read go only to the quorum that confirmed the previous
read. `send_deferred` sends them to the other members too.
"""

from quorate.raft.core import LEADER, Raft
from quorate.raft.replication import broadcast_heartbeat, send_heartbeats
from quorate.raft.tracker import REPLICATE, Progress
from quorate.raft.types import Message


def checks_for_loss(raft: Raft, progress: Progress) -> bool:
    """Return whether a heartbeat response from a peer that is behind leads to an append even if that is empty."""
    due, progress.resend_due = progress.resend_due, False
    return due or progress.state != REPLICATE or not raft.config.thrifty


def confirms_itself(raft: Raft, request: Message) -> bool:
    """Return whether the arrival of a MsgReadIndex proves that no newer leader existed when the read began.

    The sender sent it after the read began, to the leader of its own term. That member either is this one, or passed it
    on in the same way. Terms never decrease, so the sender's term was not above this leader's: which is all that a
    heartbeat response would show.
    """
    config = raft.tracker.config
    voters = config.voters
    if not raft.config.thrifty or len(voters) > 3 or config.outgoing:
        return False
    return request.frm != raft.id and request.frm in voters and raft.id in voters


def confirm_reads(raft: Raft) -> None:
    """Send the heartbeats for the reads that have just been queued."""
    quorum = raft.read_only.quickest
    if quorum and raft.may_defer and all(member in raft.tracker.progress for member in quorum):
        raft.deferred = True
        send_heartbeats(raft, quorum)
    else:
        broadcast_heartbeat(raft)


def send_deferred(raft: Raft) -> None:
    """Send heartbeats to all peers if a read is still unconfirmed."""
    raft.deferred = False
    if raft.role == LEADER and raft.read_only.heartbeat_context() is not None:
        broadcast_heartbeat(raft)
