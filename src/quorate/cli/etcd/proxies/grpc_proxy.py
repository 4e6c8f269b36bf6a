"""`etcd grpc-proxy start`: the gRPC proxy as a command. Source: etcd's server/etcdmain/grpc_proxy.go (3.6)."""

import asyncio
import sys
from socket import socket
from typing import Final

from quorate.base.dns import LookupFailedError
from quorate.base.gotext import encode
from quorate.base.start_error import StartError
from quorate.base.urls import parse_url
from quorate.cli.framework.flags import incomplete_key_pair
from quorate.cli.framework.program import ERROR, Context, ExitError
from quorate.cli.shared.srv import discover
from quorate.client.target import TlsOptions
from quorate.proxy.server import GrpcProxy
from quorate.proxy.settings import ProxySettings
from quorate.runtime.disk import OsDisk
from quorate.runtime.log.zap import ZapLog
from quorate.runtime.loop import UvLoop
from quorate.runtime.process import announce, raise_descriptor_limit
from quorate.runtime.tls.info import TlsInfo
from quorate.tls import TlsError
lazy from quorate.runtime.tls.selfcert import self_signed
lazy from quorate.tls.pem import KeyPair, read_file

_CALLER: Final = "etcdmain/grpc_proxy.go"
UNSUPPORTED_FLAGS: Final = ("experimental-leasing-prefix", "experimental-enable-grpc-logging")


def start(flags: Context) -> None:
    """Serve until the process is stopped by a signal. Raises ExitError."""
    raise_descriptor_limit()
    log = ZapLog(level="debug" if flags.on("debug") else "info")
    loop = UvLoop(log)
    try:
        _check(flags)
        settings = _settings(flags, log)
        if settings.cluster_tls is not None:
            settings.cluster_tls.context()
        proxy = GrpcProxy(settings, log, loop)
        sockets = proxy.bind()
        log.stop_blocking()
        asyncio.set_event_loop(loop.aio)
        loop.aio.run_until_complete(_serve(proxy, sockets, log))
    except (OSError, ValueError, LookupFailedError, StartError, TlsError) as error:
        log.flush()
        print(error, file=sys.stderr)
    raise ExitError(ERROR)


async def _serve(proxy: GrpcProxy, sockets: list[socket], log: ZapLog) -> None:
    await proxy.start(sockets)
    announce(log)
    await asyncio.get_running_loop().create_future()


def _check(flags: Context) -> None:
    prefix, ttl_s = flags.text("resolver-prefix"), flags.number("resolver-ttl")
    if prefix and ttl_s < 1:
        raise ValueError(f"invalid resolver-ttl {ttl_s}")
    if not prefix and ttl_s > 0:
        raise ValueError('invalid resolver-prefix ""')
    if prefix and not flags.value("advertise-client-url"):
        raise ValueError('invalid advertise-client-url ""')
    if flags.on("auto-tls") and not flags.value("self-signed-cert-validity"):
        raise ValueError("selfSignedCertValidity is invalid,it should be greater than 0")
    for name in UNSUPPORTED_FLAGS:
        if flags.value(name):
            raise ValueError(f"--{name} is not supported")


def _settings(flags: Context, log: ZapLog) -> ProxySettings:
    domain, ca_file = flags.text("discovery-srv"), flags.text("cacert")
    insecure, name = flags.on("insecure-discovery"), flags.text("discovery-srv-name")
    endpoints = [each.url for each in discover(log, domain, ca_file, insecure, name)]
    return ProxySettings(
        endpoints=endpoints or flags.strings("endpoints"),
        listen_addr=flags.text("listen-addr"),
        advertise_client_url=flags.text("advertise-client-url"),
        metrics_addr=flags.text("metrics-addr"),
        namespace=encode(flags.text("namespace")),
        resolver_prefix=flags.text("resolver-prefix"),
        resolver_ttl_s=flags.number("resolver-ttl"),
        max_send_bytes=flags.number("max-send-bytes"),
        max_recv_bytes=flags.number("max-recv-bytes") or 2**31 - 1,
        max_concurrent_streams=flags.number("max-concurrent-streams"),
        keepalive_min_ns=flags.number("grpc-keepalive-min-time"),
        keepalive_interval_ns=flags.number("grpc-keepalive-interval"),
        keepalive_timeout_ns=flags.number("grpc-keepalive-timeout"),
        dial_keepalive_ns=flags.number("dial-keepalive-time"),
        dial_keepalive_timeout_ns=flags.number("dial-keepalive-timeout"),
        sync_interval_ns=flags.number("endpoints-auto-sync-interval"),
        ordering=flags.on("experimental-serializable-ordering"),
        pprof=flags.on("enable-pprof"),
        cluster_tls=_cluster_tls(flags, log),
        listen_tls=_listen_tls(flags, log),
    )


def _cluster_tls(flags: Context, log: ZapLog) -> TlsOptions | None:
    ca_file, cert, key = (flags.text(name) for name in ("cacert", "cert", "key"))
    skip = flags.on("insecure-skip-tls-verify")
    if not (ca_file or cert or key or skip):
        return None
    if problem := incomplete_key_pair(cert, key):
        raise ValueError(problem)
    if cert:
        _refuse_common_name(cert, key)
    if skip:
        text = "--insecure-skip-tls-verify was given, this grpc proxy process skips authentication of etcd server TLS "
        log.warn(_CALLER, f"{text}certificates. This option should be enabled only for testing purposes.")
    info = TlsInfo(cert_file=cert, key_file=key, trusted_ca_file=ca_file)
    log.info(_CALLER, "gRPC proxy client TLS", tls_info=info.describe())
    return TlsOptions(ca_file, cert, key, skip_verify=skip)


def _refuse_common_name(path: str, key_path: str) -> None:
    """Refuse a certificate with a common name, because the cluster would authenticate every client as that user."""
    if name := KeyPair(read_file(path), read_file(key_path)).certificate.identity.common_name:
        raise ValueError(f"cert has non empty Common Name ({name}): {path}")


def _listen_tls(flags: Context, log: ZapLog) -> TlsInfo:
    cert, key, ca_file = (flags.text(name) for name in ("cert-file", "key-file", "trusted-ca-file"))
    info = TlsInfo(cert_file=cert, key_file=key, trusted_ca_file=ca_file)
    if not cert and not key and not ca_file and flags.on("auto-tls"):
        url = parse_url(f"https://{flags.text('listen-addr')}")
        directory = f"{flags.text('data-dir')}/fixtures/proxy"
        info = self_signed(OsDisk(), log, directory, [url], flags.number("self-signed-cert-validity"))
    elif cert or key or ca_file:
        info.check()
    info.crl_file = flags.text("client-crl-file")
    info.cipher_suites = flags.strings("listen-cipher-suites")
    info.min_version = flags.text("tls-min-version")
    info.max_version = flags.text("tls-max-version")
    return info
