"""/version for clients and peers, and /members and /raft/probing for peers.

Source: etcd's server/etcdserver/api/etcdhttp/{version,peer}.go and rafthttp/probing.
"""

from datetime import UTC, datetime
from typing import Final

from quorate.auth.needs import ANONYMOUS, ANY_PEER
from quorate.base.gotext import to_json
from quorate.base.units import SECOND
from quorate.http.mux import Mux, Reply, Request, Response
from quorate.membership.member import hex_id
from quorate.membership.version import NOT_DECIDED
from quorate.server.core import Server
from quorate.storage.schema import META, STORAGE_VERSION, TERM, layout_version
from quorate.version import ETCD_VERSION

STORAGE_UNKNOWN: Final = "unknown"
_JSON: Final = (("Content-Type", "application/json"),)


class Versions:
    """The handlers for version, member list and probe requests."""

    def __init__(self, server: Server) -> None:
        self.server = server

    def register_client(self, mux: Mux) -> None:
        """Register the paths of a client port."""
        mux.add("/version", self.version, "GET", need=ANONYMOUS)

    def register_peer(self, mux: Mux) -> None:
        """Register the paths of a peer port, which joining members use too."""
        self.register_client(mux)
        mux.add("/members", self.members, "GET", need=ANY_PEER)
        mux.add("/raft/probing", self.probing, need=ANY_PEER)

    def version(self, _: Request, reply: Reply) -> None:
        """Respond with the server, cluster and storage versions."""
        cluster, backend = str(self.server.cluster.version or NOT_DECIDED), self.server.backend
        storage = layout_version(backend.get(META, STORAGE_VERSION), backend.get(META, TERM)) or STORAGE_UNKNOWN
        body = to_json({"etcdserver": ETCD_VERSION, "etcdcluster": cluster, "storage": storage})
        reply(Response(200, body.encode(), _JSON))

    def members(self, _: Request, reply: Reply) -> None:
        """Respond with the member list as JSON."""
        headers = (*_JSON, ("X-Etcd-Cluster-Id", hex_id(self.server.cluster_id)))
        reply(Response(200, self.server.cluster.members_json(), headers))

    def probing(self, _: Request, reply: Reply) -> None:
        """Respond to a peer's probe with the current time."""
        now = datetime.fromtimestamp(self.server.loop.time_ns() / SECOND, UTC).isoformat().replace("+00:00", "Z")
        reply(Response(200, to_json({"OK": True, "Now": now}).encode()))
