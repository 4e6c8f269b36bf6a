"""Selects and configures the discovery service from the --discovery* settings."""

from functools import partial

from quorate.cli.etcd.values import SettingError, Values
from quorate.cli.framework.flags import incomplete_key_pair
from quorate.client.target import TlsOptions, parse_targets
from quorate.server.boot.join import Registry
lazy from quorate.cli.etcd.discovery.v2 import V2Registry
lazy from quorate.cli.etcd.discovery.v3 import V3Registry
lazy from quorate.client.blocking import BlockingClient


def chosen_registry(values: Values) -> Registry | None:
    """Return the registry for --discovery or --discovery-endpoints, or None. Raises SettingError."""
    if values.text("discovery"):
        return V2Registry(values.text("discovery"), values.text("discovery-proxy"))
    endpoints = [endpoint.strip() for endpoint in values.strings("discovery-endpoints")]
    if not endpoints:
        return None
    tls = _tls(values)
    try:
        parse_targets(endpoints, tls is not None)
    except ValueError as error:
        raise SettingError(f"--discovery-endpoints: {error}") from None
    user, password = values.text("discovery-user"), values.text("discovery-password")
    if not password:
        user, _, password = user.partition(":")
    connect = partial(
        BlockingClient,
        endpoints,
        tls=tls,
        user=user,
        password=password,
        timeout_s=values.seconds("discovery-request-timeout"),
        connect_timeout_s=values.seconds("discovery-dial-timeout"),
        keepalive_s=values.seconds("discovery-keepalive-time"),
        keepalive_timeout_s=values.seconds("discovery-keepalive-timeout"),
    )
    return V3Registry(values.text("discovery-token"), endpoints, connect)


def _tls(values: Values) -> TlsOptions | None:
    """Return TLS options if a TLS flag is set or --discovery-insecure-transport is false."""
    cert, key, ca = (values.text(f"discovery-{name}") for name in ("cert", "key", "cacert"))
    skip = values.on("discovery-insecure-skip-tls-verify")
    if problem := incomplete_key_pair(cert, key):
        raise SettingError(problem)
    if not (cert or ca or skip) and values.on("discovery-insecure-transport"):
        return None
    return TlsOptions(ca, cert, key, skip)
