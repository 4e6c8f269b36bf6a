"""All other members: the server's `Transport` over rafthttp.

    server --send--> peers --streams, POST--> other members
    other members --streams, POST--> peers, handler --step--> server

Contract: nothing here blocks, and nothing promises that a message arrives; what surely does not is reported to raft.
Of a batch of messages only the MsgAppResp that accepts most leaves, as it says all that the others say. A MsgSnap waits
for a view of the database (server.snapshots) and goes its own way.

Messages that come are checked for what raft cannot know: that the sender was not removed and that we are meant.
Source: etcd server/etcdserver/api/rafthttp/transport.go, server/etcdserver/raft.go (processMessages).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.histogram import Histogram
from quorate.base.units import MILLISECOND, SECOND
from quorate.interfaces import Log, Loop, Timer
from quorate.membership.member import hex_id
from quorate.membership.version import Version
from quorate.peer.exchange import Dialer
from quorate.peer.forward import Forward
from quorate.peer.peer import Peer, PeerStats
from quorate.peer.snapsend import REMOVED, SnapshotSend
from quorate.peer.versions import FROM_REMOVED, Identity
from quorate.raft.types import MSG_APP_RESP, MSG_SNAP, Message, Snapshot
from quorate.server.core import Server
from quorate.storage.view import ReadView

REMOTES_MAX: Final = 32
TICK_NS: Final = 500 * MILLISECOND
PROBE_NS: Final = 4 * SECOND
TRANSFER_SECONDS: Final = tuple([0.1 * 2**step for step in range(10)])

_CALLER: Final = "rafthttp/transport.go"


class TransferStats:
    """Counts of snapshots to or from one member."""

    def __init__(self) -> None:
        self.success = 0
        self.failures = 0
        self.inflights = 0
        self.seconds = Histogram(TRANSFER_SECONDS)

    def ended(self, ok: bool, seconds: float) -> None:
        """Count one that was in flight."""
        self.inflights -= 1
        if ok:
            self.success += 1
            self.seconds.observe(seconds)
        else:
            self.failures += 1


@mypyc_attr(allow_interpreted_subclasses=True)
class Network(Forward):
    """The network of one member. `start` it with the server; `peers` and the counts are read-only for others."""

    server: Server  # from `start` on; nobody sends or receives before

    def __init__(self, loop: Loop, log: Log, dialer: Dialer, identity: Identity) -> None:
        super().__init__(loop, log, dialer, identity)
        self.stats: dict[int, PeerStats] = {}
        self.snapshots_sent: dict[int, TransferStats] = {}
        self.snapshots_received: dict[int, TransferStats] = {}
        self.flush_sockets: Callable[[], None] | None = None  # writes what the peer port's connections have queued
        self._sends: dict[SnapshotSend, None] = {}
        self._timer: Timer | None = None  # from `start` on
        self._probe_ns = 0
        self._stopped = False
        self._disowned_by: set[int] = set()

    # -- Life

    def start(self, server: Server) -> None:
        """Begin to talk to the members that were added, for this server."""
        self.server = server
        for peer in list(self.peers.values()):
            peer.start()
        self._timer = self.loop.later(TICK_NS, self._tick)

    def stop(self) -> None:
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
        for send in list(self._sends):
            send.cancel()
        for peer in list(self.peers.values()):
            peer.stop()
        self.peers = {}
        self._pool.stop()

    def _tick(self) -> None:
        if self._stopped:
            return
        self._timer = self.loop.later(TICK_NS, self._tick)
        now_ns = self.loop.monotonic_ns()
        for peer in list(self.peers.values()):
            peer.tick(now_ns)
        if now_ns - self._probe_ns >= PROBE_NS:
            self._probe_ns = now_ns
            for peer in list(self.peers.values()):
                peer.probe()

    # -- Members

    def add_peer(self, member_id: int, urls: list[str]) -> None:
        known = self.peers.get(member_id)
        if self._stopped or (known is not None and not known.remote):
            return
        if known is not None:
            known.stop()
        self._add(member_id, urls, False)
        fields = {"local-member-id": hex_id(self.identity.member_id), "remote-peer-id": hex_id(member_id)}
        self.log.info(_CALLER, "added remote peer", **fields, **{"remote-peer-urls": list(urls)})

    def add_remote(self, member_id: int, urls: list[str]) -> None:
        """Be able to answer a member that we do not know yet. Anybody may claim to be one: only the last few count."""
        if not self._stopped and member_id not in self.peers and member_id != self.identity.member_id and urls:
            remotes = [known for known, peer in self.peers.items() if peer.remote]
            if len(remotes) >= REMOTES_MAX:
                self.peers.pop(remotes[0]).stop()
                self.stats.pop(remotes[0], None)
            self._add(member_id, urls, True)

    def _add(self, member_id: int, urls: list[str], remote: bool) -> None:
        stats = self.stats.setdefault(member_id, PeerStats())
        peer = Peer(self, member_id, urls, stats, remote)
        self.peers[member_id] = peer
        if self._timer is not None:
            peer.start()

    def update_peer(self, member_id: int, urls: list[str]) -> None:
        peer = self.peers.get(member_id)
        if peer is not None:
            peer.update(urls)

    def remove_peer(self, member_id: int) -> None:
        peer = self.peers.pop(member_id, None)
        if peer is not None:
            # The member should still hear that it is removed: what is queued leaves at the end of this turn.
            peer.stop()
            for send in self._sends:
                if send.to == member_id:
                    self.loop.soon(send.cancel)  # its view keeps the database from reusing pages
            fields = {"local-member-id": hex_id(self.identity.member_id), "removed-remote-peer-id": hex_id(member_id)}
            self.log.info(_CALLER, "removed remote peer", **fields)

    def reset_peers(self, members: dict[int, list[str]]) -> None:
        """Talk to exactly these members: after a snapshot replaced the membership."""
        for member_id in list(self.peers):
            if member_id not in members:
                self.remove_peer(member_id)
        for member_id, urls in members.items():
            if member_id == self.identity.member_id:
                continue
            self.add_peer(member_id, urls)
            self.update_peer(member_id, urls)

    def active_since_ns(self, member_id: int) -> int:
        peer = self.peers.get(member_id)
        return 0 if peer is None else peer.active_since_ns

    def active_peers(self) -> int:
        return sum(1 for peer in self.peers.values() if not peer.remote and peer.active_since_ns != 0)

    def server_version(self, member_id: int) -> Version | None:
        peer = self.peers.get(member_id)
        return None if peer is None or peer.active_since_ns == 0 else peer.version

    # -- Out

    def send(self, messages: list[Message]) -> None:
        peers = self.peers
        responses = _needed_responses(messages)
        used: list[Peer] = []
        for message in messages:
            kind = message.type
            peer = peers.get(message.to)
            if peer is None:
                if kind == MSG_SNAP:
                    self.server.raft.report_snapshot(message.to, False)
                continue
            if kind == MSG_APP_RESP and message not in responses:
                continue
            if kind == MSG_SNAP:
                self._send_snapshot(message)
                continue
            peer.send(message)
            if peer not in used:
                used.append(peer)
        for peer in used:
            peer.flush()

    def has_capacity(self, leader_id: int, then: Callable[[], None]) -> bool:
        peer = self.peers.get(leader_id)
        return peer is None or peer.has_capacity(then)

    def flush(self) -> None:
        if self.flush_sockets is not None:
            self.flush_sockets()

    def _send_snapshot(self, message: Message) -> None:
        self.snapshots_sent.setdefault(message.to, TransferStats()).inflights += 1
        self.server.snapshots.make(lambda snapshot, view: self._snapshot_made(message, snapshot, view))

    def _snapshot_made(self, message: Message, snapshot: Snapshot, view: ReadView) -> None:
        """The view that belongs to a snapshot message is there: send both."""
        peer = self.peers.get(message.to)
        if peer is None or self._stopped:
            view.close()
            self.snapshots_sent[message.to].ended(False, 0.0)
            self.server.raft.report_snapshot(message.to, False)
            return
        sent = Message(MSG_SNAP, message.to, message.frm, message.term, snapshot=snapshot)
        fields: dict[str, object] = {"snapshot-index": snapshot.index, "remote-peer-id": hex_id(message.to)}
        self.log.info("rafthttp/snapshot_sender.go", "sending database snapshot", **fields, bytes=view.size)
        send = SnapshotSend(self.loop, sent, view, self._snapshot_ended)
        self._sends[send] = None
        send.start(self.dialer, peer.url(), self.identity)

    def _snapshot_ended(self, send: SnapshotSend, error: str, seconds: float) -> None:
        self._sends.pop(send, None)
        if self._stopped:
            return
        self.snapshots_sent[send.to].ended(not error, seconds)
        peer = self.peers.get(send.to)
        fields: dict[str, object] = {
            "remote-peer-id": hex_id(send.to),
            "bytes": send.sent_bytes,
            "took": f"{seconds:.6f}s",
        }
        if error:
            self.log.warn("rafthttp/snapshot_sender.go", "failed to send database snapshot", error=error, **fields)
            if peer is not None:
                peer.post_failed(send.url, error)
            if error == REMOVED:
                self.removed(send.to)
        else:
            self.log.info("rafthttp/snapshot_sender.go", "sent database snapshot", **fields)
            if peer is not None:
                peer.posted(send.url, send.sent_bytes)
        self.server.raft.report_snapshot(send.to, not error)

    # -- In

    def refusal(self, message: Message, database: bool = False) -> str:
        """Return why a message must not reach raft, "" when it may; `database`: one has come with it."""
        if message.frm in self.server.cluster.removed:
            return FROM_REMOVED
        if message.to != self.identity.member_id:
            return "cannot process message to mismatch member"
        if message.type == MSG_SNAP and not database:
            return "cannot process snapshot without its database"
        return ""

    def received(self, peer_id: int, messages: list[Message]) -> None:
        for message in messages:
            refusal = self.refusal(message)
            if refusal:
                fields = {"remote-peer-id": hex_id(peer_id), "error": refusal}
                self.log.warn("rafthttp/peer.go", "failed to process Raft message", **fields)
            else:
                self.server.raft.step(message)

    def unreachable(self, peer_id: int) -> None:
        """Tell raft, after the present call: it may be raft's own send that has failed."""
        self.loop.soon(lambda: self._report_unreachable(peer_id))

    def _report_unreachable(self, peer_id: int) -> None:
        if not self._stopped:
            self.server.raft.report_unreachable(peer_id)

    def removed(self, peer_id: int) -> None:
        self._disowned_by.add(peer_id)

    def disowned_by(self) -> set[int]:
        return self._disowned_by


def _needed_responses(messages: list[Message]) -> list[Message]:
    """Return the MsgAppResp that must be sent: to each member the one that accepts most, and the last that rejects."""
    accepts: dict[int, Message] = {}
    rejects: dict[int, Message] = {}
    for message in messages:
        if message.type != MSG_APP_RESP:
            continue
        if message.reject:
            rejects[message.to] = message
            continue
        known = accepts.get(message.to)
        if known is None or known.index <= message.index or known.term != message.term:
            accepts[message.to] = message
    return list(accepts.values()) + list(rejects.values())
