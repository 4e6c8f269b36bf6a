"""Validates the given values and builds `MemberSettings`. The checks and their order are etcd's.

The last checks refuse settings that Quorate does not implement and cannot safely ignore, and those that would trust
every public CA.

Source: etcd's server/embed/config.go (Validate) and server/etcdmain/config.go.
"""

from typing import Any, Final, cast

from quorate.base.flag import REFUSED, flags_of
from quorate.base.gotext import format_duration, quote
from quorate.base.units import MILLISECOND, SECOND
from quorate.base.urls import Url, UrlError, check_advertised, check_bind, split_host_port
from quorate.cli.etcd.backup import check_backup
from quorate.cli.etcd.flags import CLUSTER_STATES, DEFAULT_NAME, FLAGS, MAX_SAMPLING_RATE
from quorate.cli.etcd.values import SettingError, Values
from quorate.interfaces import Log
from quorate.runtime.settings import MemberSettings
from quorate.runtime.startup.system_cas import system_cas_problem
from quorate.runtime.tls.info import TlsInfo
from quorate.runtime.tracing import TracingSettings
from quorate.sched.limits import MIN_TOTAL_BYTES
from quorate.server.shared.config import ServerConfig

MAX_ELECTION_MS: Final = 50_000
MIN_RAFT_TIMEOUT_NS: Final = 5 * SECOND
TLS_VERSIONS: Final = ("", "TLS1.2", "TLS1.3")
NO_ADVERTISED: Final = "--advertise-client-urls is required when --listen-client-urls is set explicitly"
_CALLER: Final = "embed/config.go"


def resolve(values: Values, gates: dict[str, bool], log: Log) -> MemberSettings:
    """Validate the values and return the member's settings. Raises SettingError for the first invalid one."""
    for name in ("raft-read-timeout", "raft-write-timeout"):
        if values.number(name) < MIN_RAFT_TIMEOUT_NS:
            log.info("etcdmain/config.go", f"{name} increased to minimum value: 5s")
            values.values[name] = MIN_RAFT_TIMEOUT_NS
    if values.text("discovery-fallback") == "proxy" and not values.from_file and _discovers(values):
        raise SettingError('v2 proxy is deprecated, and --discovery-fallback can\'t be configured as "proxy"')
    advertised: list[Url] | None = values.urls("advertise-client-urls")
    if not values.from_file and "listen-client-urls" in values.changed:
        advertised = advertised if "advertise-client-urls" in values.changed else None
    _check_console(values)
    _check_urls(values, advertised, log)
    _check_bootstrap(values)
    _check_timers(values)
    _check_memory(values)
    if advertised is None:
        raise SettingError(NO_ADVERTISED)
    _check_features(values, gates, log)
    _check_tls_versions(values)
    _refuse(values)
    settings = _member_settings(values, gates, advertised, log)
    if problem := system_cas_problem(settings):
        raise SettingError(problem)
    if _discovers(values):
        from quorate.cli.etcd.discovery.settings import chosen_registry  # imports the client library

        settings.registry = chosen_registry(values)
    check_backup(values, settings, log)
    return settings


def _check_console(values: Values) -> None:
    urls = values.urls("listen-console-url")
    if len(urls) > 1 or any(url.is_unix for url in urls):
        raise SettingError("--listen-console-url takes one http or https URL")
    if any(url.is_secure for url in urls) and not values.text("cert-file") and not values.on("auto-tls"):
        raise SettingError(
            f"--cert-file and --key-file must be provided for console url {urls[0].text} with HTTPS scheme"
        )


def _check_urls(values: Values, advertised: list[Url] | None, log: Log) -> None:
    try:
        check_bind(values.urls("listen-peer-urls"))
        check_bind(values.urls("listen-client-urls"))
        check_bind(values.urls("listen-client-http-urls"))
        if not values.urls("listen-client-http-urls"):
            text = "Running http and grpc server on single port. This is not recommended for production."
            log.warn(_CALLER, text)
        check_bind(values.urls("listen-metrics-urls"))
        check_bind(values.urls("listen-console-url"))
    except UrlError as error:
        raise SettingError(str(error)) from None
    sockets = 'in the format "host:port", "unix:/path/to/socket" or "unixs:/path/to/socket"'
    both = (
        ("initial-advertise-peer-urls", values.urls("initial-advertise-peer-urls"), '"host:port"'),
        ("advertise-client-urls", advertised, sockets),
    )
    for name, urls, form in both:
        try:
            check_advertised(urls or [])
        except UrlError as error:
            given = ",".join(url.text for url in urls or [])
            raise SettingError(f"--{name} {quote(given)} must be {form} ({error})") from None


def _discovers(values: Values) -> bool:
    return bool(values.text("discovery") or values.text("discovery-srv") or values.strings("discovery-endpoints"))


def initial_cluster(values: Values) -> str:
    """Return --initial-cluster. It defaults to this member alone, or to "" if discovery is used."""
    given = values.text("initial-cluster")
    if values.has_initial_cluster():
        return given
    if _discovers(values) or (not values.from_file and values.text("discovery-srv-name")):
        return ""
    name = values.text("name")
    if name == DEFAULT_NAME:
        return given
    return ",".join(f"{name or DEFAULT_NAME}={url.text}" for url in values.urls("initial-advertise-peer-urls"))


def _check_bootstrap(values: Values) -> None:
    state = values.text("initial-cluster-state") or "new"
    if state not in CLUSTER_STATES:
        raise SettingError(f"unexpected clusterState {quote(state)}")
    endpoints, token = values.strings("discovery-endpoints"), values.text("discovery-token")
    sources = (values.text("discovery"), initial_cluster(values), values.text("discovery-srv"), endpoints)
    if sum(bool(source) for source in sources) > 1:
        raise SettingError(
            "multiple discovery or bootstrap flags are set. "
            'Choose one of "initial-cluster", "discovery", "discovery-endpoints" or "discovery-srv"'
        )
    if bool(token) != bool(endpoints):
        raise SettingError("both --discovery-token and --discovery-endpoints must be set")
    if any(not endpoint.strip() for endpoint in endpoints):
        raise SettingError("--discovery-endpoints must not contain empty endpoints")


def _check_memory(values: Values) -> None:
    total = values.number("max-client-memory-bytes")
    if total != 0 and total < MIN_TOTAL_BYTES:
        raise SettingError(f"--max-client-memory-bytes must be 0 or at least {MIN_TOTAL_BYTES} (set to {total})")


def _check_timers(values: Values) -> None:
    tick, election = values.number("heartbeat-interval"), values.number("election-timeout")
    for name, value in (("heartbeat-interval", tick), ("election-timeout", election)):
        if value == 0:
            raise SettingError(f"--{name} must be >0 (set to {value}ms)")
    if 5 * tick > election:
        raise SettingError(
            f"--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{tick}ms]"
        )
    if election > MAX_ELECTION_MS:
        raise SettingError(
            f"--election-timeout[{election}ms] is too long, and should be set less than {MAX_ELECTION_MS}ms"
        )


def _check_features(values: Values, gates: dict[str, bool], log: Log) -> None:
    mode = values.text("auto-compaction-mode")
    if mode == "":
        raise SettingError("undefined auto-compaction-mode")
    if mode not in ("periodic", "revision"):
        raise SettingError(f"unknown auto-compaction-mode {quote(mode)}")
    if values.on("enable-distributed-tracing"):
        rate = values.number("distributed-tracing-sampling-rate")
        if not 0 <= rate <= MAX_SAMPLING_RATE:
            raise SettingError(
                "distributed tracing configurition is not valid: "
                f"(tracing sampling rate must be between 0 and 1000000, got {rate})"
            )
    if gates["LeaseCheckpoint"] and not gates["LeaseCheckpointPersist"]:
        log.warn(
            _CALLER,
            "Detected that checkpointing is enabled without persistence. "
            "Consider enabling feature gate LeaseCheckpointPersist",
        )
    if gates["LeaseCheckpointPersist"] and not gates["LeaseCheckpoint"]:
        raise SettingError(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
        )
    for name in ("experimental-compact-hash-check-time", "compact-hash-check-time"):
        value = values.values.get(name, 1)
        if isinstance(value, int) and value <= 0:
            raise SettingError(f"--{name} must be >0 (set to {format_duration(value)})")
    if values.text("name") == DEFAULT_NAME:
        log.warn(
            _CALLER,
            "it isn't recommended to use default name, please set a value for --name. Note that etcd might run into "
            "issue when multiple members have the same default name",
            name=DEFAULT_NAME,
        )


def _check_tls_versions(values: Values) -> None:
    lowest, highest = values.text("tls-min-version"), values.text("tls-max-version")
    for version in (lowest, highest):
        if version not in TLS_VERSIONS:
            raise SettingError(f"unexpected TLS version {quote(version)} (must be one of: TLS1.2, TLS1.3)")
    if highest and TLS_VERSIONS.index(lowest) > TLS_VERSIONS.index(highest):
        raise SettingError(f"min version ({lowest}) is greater than max version ({highest})")
    if lowest == "TLS1.3" and any(values.strings("cipher-suites")):
        raise SettingError("cipher suites cannot be configured when only TLS1.3 is enabled")


def _refuse(values: Values) -> None:
    """Raise SettingError if an unsupported setting is used."""
    for flag in FLAGS.values():
        value = values.value(flag.name)
        if flag.state == REFUSED and value != flag.value and value not in ([], [""]):
            raise SettingError(f"--{flag.name}: {flag.note}")


def _member_settings(values: Values, gates: dict[str, bool], advertised: list[Url], log: Log) -> MemberSettings:
    """Build the typed settings. Fields declared with `flag` are copied, and the others are derived here."""
    peers, clients = "initial-advertise-peer-urls", "advertise-client-urls"
    values.values[peers] = _with_default_host(peers, values.urls("listen-peer-urls"), values.urls(peers), log)
    advertised = _with_default_host(clients, values.urls("listen-client-urls"), advertised, log)
    data_dir = values.text("data-dir")
    if not data_dir:
        data_dir = f"{values.text('name')}.etcd"
        log.warn("etcdmain/etcd.go", "'data-dir' was empty; using default", data_dir=data_dir)
    if values.text("log-level") == "debug":
        values.values["enable-pprof"] = True
    tick_ms = values.number("heartbeat-interval")
    server = ServerConfig(
        **_flagged(ServerConfig, values),
        data_dir=data_dir,
        client_urls=[url.text for url in advertised],
        tick_ns=tick_ms * MILLISECOND,
        election_ticks=values.number("election-timeout") // tick_ms,
        initial_corrupt_check=gates["InitialCorruptCheck"],
        compact_hash_check=gates["CompactHashCheck"],
        lease_checkpoint=gates["LeaseCheckpoint"],
        lease_checkpoint_persist=gates["LeaseCheckpointPersist"],
        fast_lease_keep_alive=gates["FastLeaseKeepAlive"],
        priority_request=gates["PriorityRequest"],
    )
    return MemberSettings(
        server,
        **_flagged(MemberSettings, values),
        features=gates,
        initial_cluster=initial_cluster(values),
        new_cluster=(values.text("initial-cluster-state") or "new") == "new",
        tracing=_tracing(values),
        client_tls=_tls_info(values, "client", cast("list[str]", values.values.get("client-cert-allowed-cn", []))),
        peer_tls=_tls_info(values, "peer", _named(values, "peer-cert-allowed-cn")),
    )


def _flagged(settings: type[ServerConfig] | type[MemberSettings], values: Values) -> dict[str, Any]:
    """Return the given values for the fields that a class declares with `flag`."""
    return {field: values.value(flag.name) for field, flag in flags_of(settings).items()}


def _named(values: Values, name: str) -> list[str]:
    return [word for word in values.strings(name) if word]


def _tls_info(values: Values, side: str, allowed_cns: list[str]) -> TlsInfo:
    """Return the TLS settings for `side`, which is "client" or "peer"."""
    prefix = "peer-" if side == "peer" else ""
    return TlsInfo(
        cert_file=values.text(f"{prefix}cert-file"),
        key_file=values.text(f"{prefix}key-file"),
        client_cert_file=values.text(f"{prefix}client-cert-file"),
        client_key_file=values.text(f"{prefix}client-key-file"),
        trusted_ca_file=values.text(f"{prefix}trusted-ca-file"),
        client_cert_auth=values.on(f"{prefix}client-cert-auth"),
        crl_file=values.text(f"{side}-crl-file"),
        allowed_cns=allowed_cns,
        allowed_hostnames=_named(values, f"{side}-cert-allowed-hostname"),
        skip_client_san_verify=prefix != "" and values.on("peer-skip-client-san-verification"),
        cipher_suites=_named(values, "cipher-suites"),
        min_version=values.text("tls-min-version"),
        max_version=values.text("tls-max-version"),
    )


def _tracing(values: Values) -> TracingSettings | None:
    if not values.on("enable-distributed-tracing"):
        return None
    return TracingSettings(
        values.text("distributed-tracing-address"),
        values.text("distributed-tracing-service-name"),
        values.text("distributed-tracing-instance-id"),
        values.number("distributed-tracing-sampling-rate"),
    )


def _with_default_host(name: str, listening: list[Url], advertised: list[Url], log: Log) -> list[Url]:
    """Return the URLs to advertise. With the default URLs and a listener on 0.0.0.0, use the host's address."""
    host, port = ("", "") if not listening or listening[0].is_unix else split_host_port(listening[0].host)
    if advertised == FLAGS[name].value and host == "0.0.0.0":
        from quorate.runtime.startup.default_host import default_host

        address = default_host()
        if address:
            log.info("etcdmain/etcd.go", "detected default host for advertise", host=address)
            return [Url(f"http://{address}:{port}", "http", f"{address}:{port}")]
    return advertised
