"""HTTP handler for the Raft endpoints of the peer port.

    POST /raft                                one message; 204
    GET  /raft/stream/{msgapp,message}/<id>   an endless stream to that member
    POST /raft/snapshot                       a snapshot message and its database; 204
    anything else                             passed to `web.PeerWeb`

Requests are checked in etcd's order and get etcd's responses: method, version, cluster ID (see `versions`), then the
content (see `inbox`). Malformed input from a peer must never stop this member.

Source: etcd server/etcdserver/api/rafthttp/http.go.
"""

from typing import Final

from quorate.auth.needs import ANY_PEER
from quorate.base.histogram import Histogram
from quorate.base.throttle import Throttle
from quorate.base.units import SECOND
from quorate.interfaces import Disk, Log, Loop
from quorate.membership.member import hex_id, parse_hex_id
from quorate.membership.version import MIN_CLUSTER_VERSION
from quorate.peer.inbox import Inbox
from quorate.peer.network import Network, TransferStats
from quorate.peer.routes import PeerRoutes
from quorate.peer.snapreceive import IncomingFile, SnapshotReceive
from quorate.peer.stream import MESSAGE, MSGAPP, PATHS
from quorate.peer.versions import (
    CLUSTER_ID,
    FROM,
    HISTORY,
    INCOMPATIBLE,
    MIN_VERSION,
    RAFT_TO,
    VERSION,
    has_extensions,
    history_of,
    id_of,
    urls_of,
    value_of,
)
from quorate.raft.codec import decode_message
from quorate.version import ETCD_VERSION
from quorate.wire.web import STREAMED, Field, HttpHandler, HttpReply, HttpRequest

MAX_MESSAGE_BYTES: Final = 64 << 20
MAX_SNAPSHOTS: Final = 4  # concurrent incoming snapshots; each can use 64 MB before its sender is known
MAX_REQUEST_BYTES: Final = 64 << 10
SILENCE_NS: Final = 10 * SECOND
FSYNC_SECONDS: Final = tuple([0.001 * 2**step for step in range(14)])
SAVE_SECONDS: Final = tuple([0.1 * 2**step for step in range(10)])

_CALLER: Final = "rafthttp/http.go"


class PeerHandler(PeerRoutes):
    """Serves Raft requests from other members."""

    def __init__(self, loop: Loop, disk: Disk, log: Log, network: Network, snap_dir: str, others: HttpHandler) -> None:
        """`others` handles the paths that are not Raft's."""
        super().__init__(others)
        self.db_fsync_seconds = Histogram(FSYNC_SECONDS)
        self.db_save_seconds = Histogram(SAVE_SECONDS)
        self._loop = loop
        self._disk = disk
        self._log = log
        self._network = network
        self._snap_dir = snap_dir
        self._cluster: Field = (CLUSTER_ID, network.identity.cluster_text)
        self._refusal_throttle = Throttle(SILENCE_NS)
        self._receiving = 0  # incoming snapshots in progress
        self._received = 0  # counter for the names of their temporary files
        self.add("/raft", self._message, need=ANY_PEER)
        self.add("/raft/snapshot", self._snapshot, need=ANY_PEER)
        self.add("/raft/stream/", self._stream, need=ANY_PEER)

    def body_limit(self, request: HttpRequest) -> int:
        """Return the body size limit. Snapshots are streamed, and a message must fit the largest entries."""
        path = request.path()
        if path == b"/raft/snapshot":
            return STREAMED
        if path != b"/raft":
            return MAX_REQUEST_BYTES
        return MAX_MESSAGE_BYTES + 2 * self._network.server.config.max_request_bytes

    # -- Common

    def _admit(self, request: HttpRequest, reply: HttpReply, method: bytes, more: list[Field]) -> bool:
        """Check the method, version and cluster ID. If one is wrong, send the error and return False."""
        if request.method != method:
            reply.error(405, "Method Not Allowed", [(b"Allow", method)])
            return False
        network = self._network
        if network.on_stranger is not None and id_of(request.headers, FROM) not in network.server.cluster.members:
            network.on_stranger(urls_of(request.headers))
        refusal = network.identity.refusal(request.headers)
        if refusal:
            self._log_refusal(request.headers, refusal)
            reply.error(412, refusal, more)
            return False
        return True

    def _log_refusal(self, headers: list[Field], refusal: str) -> None:
        """Log a rejected request. Repeats are rate-limited, because members redial ten times a second."""
        rejection = repr((refusal, value_of(headers, FROM), value_of(headers, CLUSTER_ID)))
        if not self._refusal_throttle.allows(self._loop.monotonic_ns(), rejection):
            return
        text = "failed version compatibility check" if refusal == INCOMPATIBLE else "request cluster ID mismatch"
        identity = self._network.identity
        fields: dict[str, object] = {
            "local-member-id": hex_id(identity.member_id),
            "local-member-cluster-id": hex_id(identity.cluster_id),
            "local-member-server-version": ETCD_VERSION,
            "local-member-server-minimum-cluster-version": str(MIN_CLUSTER_VERSION),
            "remote-peer-urls": urls_of(headers),
        }
        for name, header in (
            ("remote-peer-server-name", FROM),
            ("remote-peer-server-version", VERSION),
            ("remote-peer-server-minimum-cluster-version", MIN_VERSION),
            ("remote-peer-cluster-id", CLUSTER_ID),
        ):
            fields[name] = value_of(headers, header).decode("latin-1")
        # As in etcd, a cluster ID mismatch has no "error". Bitnami's start script deletes the data if it finds one.
        if refusal == INCOMPATIBLE:
            fields["error"] = refusal
        self._log.warn(_CALLER, text, **fields)

    def _add_remote(self, request: HttpRequest) -> None:
        """Register an unknown sender, so that it can get responses."""
        member_id = id_of(request.headers, FROM)
        urls = urls_of(request.headers)
        if member_id and urls and member_id not in self._network.server.cluster.removed:
            self._network.add_remote(member_id, urls)

    # -- POST /raft

    def _message(self, request: HttpRequest, reply: HttpReply) -> None:
        if not self._admit(request, reply, b"POST", [self._cluster]):
            return
        self._add_remote(request)
        try:
            message = decode_message(request.body)
        except ValueError as error:
            fields = {"local-member-id": hex_id(self._network.identity.member_id), "error": str(error)}
            self._log.warn(_CALLER, "failed to unmarshal Raft message", **fields)
            reply.error(400, "error unmarshalling raft message", [self._cluster])
            return
        peer = self._network.peers.get(message.frm)
        if peer is not None:
            peer.heard(len(request.body))
        inbox = Inbox(self._network, self._log, history_of(request.headers))
        status, text = inbox.process(message, False)
        inbox.respond(reply, status, "error processing raft message" if status == 500 else text)

    # -- GET /raft/stream/...

    def _stream(self, request: HttpRequest, reply: HttpReply) -> None:
        more: list[Field] = [(VERSION, ETCD_VERSION.encode()), self._cluster]
        if not self._admit(request, reply, b"GET", more):
            return
        path, _, name = request.path().decode("latin-1").rpartition("/")
        if path not in PATHS:
            reply.error(404, "invalid path", more)
            return
        kind = MSGAPP if path == PATHS[MSGAPP] else MESSAGE
        try:
            member_id = parse_hex_id(name)
        except ValueError:
            reply.error(404, "invalid from", more)
            return
        network = self._network
        history_header = value_of(request.headers, HISTORY)
        if history_header:
            more.append((HISTORY, network.identity.history))
        if member_id in network.server.cluster.removed:
            fields = {"remote-peer-id-from": name, "local-member-id": hex_id(network.identity.member_id)}
            self._log.warn(_CALLER, "rejected stream from remote peer because it was removed", **fields)
            reply.error(410, "removed member", more)
            return
        peer = network.peers.get(member_id)
        if peer is None or peer.remote:
            self._add_remote(request)
            reply.error(404, "error sender not found", more)
            return
        if id_of(request.headers, RAFT_TO) != network.identity.member_id:
            reply.error(412, "to field mismatch", more)
            return
        reply.start(200, more)
        peer.history_header = history_header
        peer.attach(kind, reply, has_extensions(request.headers))

    # -- POST /raft/snapshot

    def _snapshot(self, request: HttpRequest, reply: HttpReply) -> None:
        if not self._admit(request, reply, b"POST", [self._cluster]):
            return
        self._add_remote(request)
        if self._receiving >= MAX_SNAPSHOTS:
            reply.error(503, "too many concurrent incoming snapshots; retry later", [self._cluster])
            return
        member_id = id_of(request.headers, FROM)
        if member_id not in self._network.peers or self._network.peers[member_id].remote:
            member_id = 0  # unknown senders share one metric label, because they can claim any ID
        self._network.snapshots_received.setdefault(member_id, TransferStats()).inflights += 1
        self._receiving += 1
        self._received += 1
        fields = {"local-member-id": hex_id(self._network.identity.member_id)}
        fields["remote-snapshot-sender-id"] = hex_id(member_id)
        self._log.info(_CALLER, "receiving database snapshot", **fields)
        file = IncomingFile(self._loop, self._disk, self._snap_dir, f"tmp{self._received}")

        def ended(receive: SnapshotReceive, ok: bool) -> None:
            self._snapshot_ended(receive, member_id, ok)

        inbox = Inbox(self._network, self._log, history_of(request.headers))
        SnapshotReceive(self._loop, self._log, file, request, reply, inbox, ended).start()

    def _snapshot_ended(self, receive: SnapshotReceive, member_id: int, ok: bool) -> None:
        self._receiving -= 1
        seconds = (self._loop.monotonic_ns() - receive.started_ns) / 1e9
        self._network.snapshots_received[member_id].ended(ok, seconds)
        fields: dict[str, object] = {"remote-snapshot-sender-id": hex_id(member_id), "bytes": receive.bytes}
        if not ok:
            self._log.warn(_CALLER, "failed to save incoming database snapshot", error=receive.error, **fields)
            return
        self.db_save_seconds.observe(seconds)
        self.db_fsync_seconds.observe(receive.file.sync_ns / 1e9)
        self._log.info(_CALLER, "received and saved database snapshot", **fields, took=f"{seconds:.6f}s")
