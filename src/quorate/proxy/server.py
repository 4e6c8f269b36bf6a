"""Assembles a gRPC proxy: its services, its listeners and its own clients.

Source: etcd's server/etcdmain/grpc_proxy.go.
"""

import asyncio
import socket
import sys
from typing import Final
from urllib.parse import urlsplit

from quorate.base.start_error import StartError
from quorate.base.units import SECOND
from quorate.base.urls import UrlError, split_host_port
from quorate.client.aio import Client
from quorate.client.channel import Channel
from quorate.client.errors import EtcdError
from quorate.client.policy import client_limits
from quorate.client.target import TlsOptions
from quorate.errors import RpcError
from quorate.http.mux import Mux
from quorate.proto import rpc_pb2, v3election_pb2, v3lock_pb2
from quorate.proxy.broadcast import WatchHub
from quorate.proxy.cluster import ClusterProxy
from quorate.proxy.kv import KvProxy
from quorate.proxy.lease import LeaseProxy
from quorate.proxy.namespace import Namespace
from quorate.proxy.settings import RECEIVE_BYTES, ProxySettings
from quorate.proxy.tcp import listen_tcp
from quorate.proxy.upstream import CONNECT_S, ENDPOINT_S, Upstream
from quorate.proxy.watch import serve_watches
from quorate.proxy.web import ProxyWeb, metrics_of
from quorate.runtime.listen import Listener
from quorate.runtime.log.zap import ZapLog
from quorate.runtime.loop import UvLoop
from quorate.runtime.profile import Profiles
from quorate.runtime.tls.contexts import ServerContext
from quorate.runtime.tls.serve import TlsGate
from quorate.sched.budget import Budgets
from quorate.sched.limit_actions import LimitActions
from quorate.sched.limits import Limits
from quorate.wire.rpc import Router

_CALLER: Final = "etcdmain/grpc_proxy.go"
READS: Final = frozenset(
    (
        "LeaseLeases", "Status", "Hash", "HashKV", "AuthStatus", "UserGet", "UserList", "RoleGet", "RoleList", "Leader",
    )
)  # fmt: skip
WAITING: Final = ("Lock", "Campaign")
"""Methods that may block indefinitely. They are forwarded as streams, so that they neither use the stream slots that
are kept for short calls nor hold on to large requests.
"""


class GrpcProxy:
    """One proxy. `start` is called on the loop."""

    def __init__(self, settings: ProxySettings, log: ZapLog, loop: UvLoop) -> None:
        self.settings = settings
        self.log = log
        self.loop = loop
        self.router = Router()
        self._actions = LimitActions()
        self._gate: ServerContext | None = None
        self._metrics_secure = urlsplit(settings.metrics_addr).scheme == "https"

    def bind(self) -> list[socket.socket]:
        """Return the listening sockets, the one for metrics last. Raises OSError, StartError, TlsError."""
        settings = self.settings
        sockets = [self._listen(settings.listen_addr)]
        if not settings.listen_tls.empty:
            self.log.info(_CALLER, "gRPC proxy server TLS", tls_info=settings.listen_tls.describe())
            self._gate = ServerContext(settings.listen_tls, self.log)
        self.log.info(_CALLER, "listening for gRPC proxy client requests", address=settings.listen_addr)
        if settings.metrics_addr:
            address = urlsplit(settings.metrics_addr).netloc
            if self._metrics_secure and self._gate is None:
                raise StartError(f"cannot listen on TLS for {address}: KeyFile and CertFile are not presented")
            sockets.append(self._listen(address))
            self.log.info(_CALLER, "gRPC proxy listening for metrics", address=settings.metrics_addr)
        return sockets

    def _listen(self, address: str) -> socket.socket:
        try:
            host, port = split_host_port(address)
        except UrlError as error:
            raise OSError(f"listen tcp: {error}") from None
        return listen_tcp(host, port)

    async def start(self, sockets: list[socket.socket]) -> None:
        """Start the proxy, and return once it serves clients."""
        settings = self.settings
        cluster = Client(settings.endpoints, tls=settings.cluster_tls)
        channel = channel_of(settings)
        upstream = Upstream(channel, settings.max_send_bytes, self.log)
        namespace = Namespace(settings.namespace)
        kv = KvProxy(upstream, namespace, settings.ordering)
        if settings.ordering:
            await self._catch_up(kv)
        hub = WatchHub(upstream, namespace)
        self._register(upstream, namespace, kv, hub, cluster)
        own = None
        if settings.advertise_client_url:
            own = Client([settings.advertise_client_url], tls=self._own_tls())
            self.log.info(_CALLER, "create proxy client", grpcProxyAdvertiseClientURL=settings.advertise_client_url)
        mux = Mux(self.loop.supervisor)
        context = settings.cluster_tls.context() if settings.cluster_tls is not None else None
        web = ProxyWeb(upstream, cluster, own, self.log)
        web.register(mux, lambda: metrics_of(kv.cache, hub, self.router, self._actions), settings.endpoints, context)
        if settings.pprof:
            Profiles(sys.argv, self.loop.aio.call_soon_threadsafe).register(mux)
            self.log.info(_CALLER, "gRPC proxy enabled pprof", path="/debug/pprof")
        await self._serve(sockets[0], self.router, mux, self._gate is not None)
        for sock in sockets[1:]:
            await self._serve(sock, Router(), mux, self._metrics_secure)
            self.log.info(_CALLER, "gRPC proxy server metrics URL serving")
        if settings.sync_interval_ns:
            upstream.spawn(_sync(cluster, channel, settings.sync_interval_ns / 1e9, self.log))
        self._report_limits()
        self.log.info(_CALLER, "started gRPC proxy", address=settings.listen_addr)

    def _report_limits(self) -> None:
        self.loop.later(SECOND, self._report_limits)
        self._actions.report(self.loop.monotonic_ns(), self.log.warn)

    async def _catch_up(self, kv: KvProxy) -> None:
        self.log.info(_CALLER, "waiting for linearized read from cluster to recover ordering")
        while True:
            try:
                await kv.catch_up()
            except RpcError as error:
                self.log.warn(_CALLER, "ordering recovery failed, retrying in 1s", error=error.text)
                await asyncio.sleep(1.0)
            else:
                return

    def _register(self, upstream: Upstream, namespace: Namespace, kv: KvProxy, hub: WatchHub, cluster: Client) -> None:
        settings, router = self.settings, self.router
        kv.register(router)
        serve_watches(hub, router)
        LeaseProxy(upstream, namespace).register(router)
        prefix = namespace.key(settings.resolver_prefix.encode()) if settings.resolver_prefix else b""
        members = ClusterProxy(upstream, settings.advertise_client_url, prefix, settings.resolver_ttl_s, self.log)
        members.register(router)
        if settings.resolver_prefix:
            upstream.spawn(members.stay_registered(cluster))
            upstream.spawn(members.follow(cluster))
        for file in (rpc_pb2, v3lock_pb2, v3election_pb2):
            for service in file.DESCRIPTOR.services_by_name.values():
                for method in service.methods:
                    path = f"/{service.full_name}/{method.name}"
                    if path.encode() in router.methods:
                        continue
                    if method.server_streaming or method.name in WAITING:
                        router.stream(path, "server_stream", upstream.forward_stream(path.encode()))
                    else:
                        router.unary(path, upstream.forward(path.encode(), method.name in READS))

    def _own_tls(self) -> TlsOptions | None:
        info = self.settings.listen_tls
        if info.empty:
            return None
        return TlsOptions(info.trusted_ca_file, info.cert_file, info.key_file, skip_verify=info.self_signed)

    async def _serve(self, sock: socket.socket, router: Router, mux: Mux, secure: bool) -> None:
        settings = self.settings
        limits = Limits(RECEIVE_BYTES, settings.max_concurrent_streams)
        limits.min_ping_interval_ns = settings.keepalive_min_ns
        limits.keep_alive(settings.keepalive_interval_ns, settings.keepalive_timeout_ns)
        gate = None
        if secure and self._gate is not None:
            gate = TlsGate(self.loop, self._gate, self.log, "rejected connection", True)
        listener = Listener(self.loop, router, mux, limits, Budgets(actions=self._actions))
        await listener.serve(sock, gate)


def channel_of(settings: ProxySettings) -> Channel:
    """Return the channel to the cluster. Keepalive pings are always on, because all clients share its connection."""
    limits = client_limits(max_receive_bytes=settings.max_recv_bytes)
    if settings.dial_keepalive_ns:
        limits.keepalive_ns = settings.dial_keepalive_ns
        limits.keepalive_timeout_ns = settings.dial_keepalive_timeout_ns
    return Channel(settings.endpoints, settings.cluster_tls, "", "", CONNECT_S, ENDPOINT_S, limits)


async def _sync(cluster: Client, channel: Channel, interval_s: float, log: ZapLog) -> None:
    """Periodically replace the endpoints with the client URLs of the voting members. Never returns."""
    known: list[str] = []
    while True:
        await asyncio.sleep(interval_s)
        try:
            urls = [url for each in await cluster.members() if not each.isLearner for url in each.clientURLs]
            if urls:
                channel.set_endpoints(urls)
            if urls and urls != known:
                known = urls
                log.info(_CALLER, "updated endpoints from the member list", endpoints=urls)
        except EtcdError, ValueError:
            continue
