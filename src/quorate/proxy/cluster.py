"""The proxy's Cluster service. Its member list contains proxies, so that clients that sync endpoints stay on them.

With a resolver prefix, each proxy registers under that prefix with a lease, and lists all registered proxies. Without
one, it lists only itself. Without an advertised URL, it forwards the cluster's member list. Source: etcd's
server/proxy/grpcproxy/{cluster,register}.go and client/v3/naming/endpoints.
"""

import asyncio
import json
import socket
from typing import Final

from quorate.client import methods
from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.interfaces import Log
from quorate.proto.kv_pb2 import Event
from quorate.proto.rpc_pb2 import Member, MemberListResponse
from quorate.proxy.upstream import Upstream
from quorate.wire.rpc import Router, ServerCall

MEMBER_LIST: Final = methods.MEMBER_LIST.path
RETRY_S: Final = 1.0


class ClusterProxy:
    """Serves MemberList; the other methods are forwarded. `prefix` includes the namespace."""

    def __init__(self, upstream: Upstream, advertised: str, prefix: bytes, ttl_s: int, log: Log) -> None:
        self._upstream = upstream
        self._advertised = advertised
        self._prefix = prefix
        self._ttl_s = ttl_s
        self._log = log
        self._found: dict[bytes, Member] = {}

    def register(self, router: Router) -> None:
        router.unary(MEMBER_LIST.decode(), self._member_list)

    def _member_list(self, call: ServerCall, raw: bytes) -> None:
        if not self._advertised:
            self._upstream.forward(MEMBER_LIST, True)(call, raw)
            return
        members = list(self._found.values()) or [Member(name=socket.gethostname(), clientURLs=[self._advertised])]
        call.complete(MemberListResponse(members=members).SerializeToString())

    async def stay_registered(self, client: Client) -> None:
        """Keep this proxy registered under the resolver prefix. Never returns."""
        key = self._prefix + b"/" + self._advertised.encode()
        metadata = json.dumps({"name": socket.gethostname()}, separators=(",", ":"))
        value = json.dumps({"Op": 0, "Addr": self._advertised, "Metadata": metadata}, separators=(",", ":"))
        while True:
            try:
                lease = await client.lease(self._ttl_s)
                await client.put(key, value, lease=lease.id)
                fields = {"addr": self._advertised, "lease-ttl": self._ttl_s}
                self._log.info("grpcproxy/register.go", "registered session with lease", **fields)
                await lease.wait_lost()
                text = "session expired; possible network partition or server restart"
                self._log.warn("grpcproxy/register.go", text)
                self._log.warn("grpcproxy/register.go", "creating a new session to rejoin")
            except EtcdError as error:
                self._log.warn("grpcproxy/register.go", "failed to create a session", error=error.text)
            await asyncio.sleep(RETRY_S)

    async def follow(self, client: Client) -> None:
        """Keep the list of registered proxies up to date. Never returns."""
        while True:
            try:
                listed = await client.range(self._prefix, prefix=True, serializable=True)
                self._found = {kv.key: _member(kv.value) for kv in listed.kvs}
                async for batch in client.watch(self._prefix, prefix=True, start_revision=listed.header.revision + 1):
                    for event in batch.events:
                        if event.type == Event.DELETE:
                            self._found.pop(event.kv.key, None)
                        else:
                            self._found[event.kv.key] = _member(event.kv.value)
            except (EtcdError, ValueError) as error:
                fields = {"prefix": self._prefix.decode("utf-8", "replace"), "error": str(error)}
                self._log.warn("grpcproxy/cluster.go", "failed to establish endpoint watch", **fields)
            await asyncio.sleep(RETRY_S)


def _member(value: bytes) -> Member:
    """Parse a registration. Raises ValueError."""
    update = json.loads(value)
    metadata = json.loads(update["Metadata"]) if update.get("Metadata") else {}
    return Member(name=metadata.get("name", ""), clientURLs=[update["Addr"]])
