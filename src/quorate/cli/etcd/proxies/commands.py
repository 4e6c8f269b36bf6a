"""The flags of `etcd gateway start` and `etcd grpc-proxy start`. The help texts are etcd's."""

from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import UINT, UINT32, number, seconds, strings, switch, text
from quorate.cli.framework.program import Context, Program

GATEWAY_FLAGS = (
    text("listen-addr", "listen address", "127.0.0.1:23790"),
    text("discovery-srv", "DNS domain used to bootstrap initial cluster"),
    text("discovery-srv-name", "service name to query when using DNS discovery"),
    switch("insecure-discovery", "accept insecure SRV records"),
    text(
        "trusted-ca-file",
        "path to the client server TLS CA file for verifying the discovered endpoints when discovery-srv is provided.",
    ),
    strings("endpoints", "comma separated etcd cluster endpoints", "127.0.0.1:2379"),
    seconds("retry-delay", "duration of delay before retrying failed endpoints", 60),
)

GRPC_PROXY_FLAGS = (
    text("listen-addr", "listen address", "127.0.0.1:23790"),
    text("discovery-srv", "domain name to query for SRV records describing cluster endpoints"),
    text("discovery-srv-name", "service name to query when using DNS discovery"),
    text("metrics-addr", "listen for endpoint /metrics requests on an additional interface"),
    switch("insecure-discovery", "accept insecure SRV records"),
    strings("endpoints", "comma separated etcd cluster endpoints", "127.0.0.1:2379"),
    seconds("endpoints-auto-sync-interval", "etcd endpoints auto sync interval (disabled by default)"),
    seconds("dial-keepalive-time", "keepalive time for client(grpc-proxy) connections (default 0, disable)."),
    seconds("dial-keepalive-timeout", "keepalive timeout for client(grpc-proxy) connections (default 20s).", 20),
    switch("permit-without-stream", "Enable client(grpc-proxy) to send keepalive pings even with no active RPCs."),
    text("advertise-client-url", "advertise address to register (must be reachable by client)", "127.0.0.1:23790"),
    text("resolver-prefix", "prefix to use for registering proxy (must be shared with other grpc-proxy members)"),
    number("resolver-ttl", "specify TTL, in seconds, when registering proxy endpoints"),
    text("namespace", "string to prefix to all keys for namespacing requests"),
    switch("enable-pprof", 'Enable runtime profiling data via HTTP server. Address is at client URL + "/debug/pprof/"'),
    text("data-dir", "Data directory for persistent data", "default.proxy"),
    number("max-send-bytes", "message send limits in bytes (default value is 1.5 MiB)", 1_572_864),
    number("max-recv-bytes", "message receive limits in bytes (default value is math.MaxInt32)", 2**31 - 1),
    seconds("grpc-keepalive-min-time", "Minimum interval duration that a client should wait before pinging proxy.", 5),
    seconds(
        "grpc-keepalive-interval",
        "Frequency duration of server-to-client ping to check if a connection is alive (0 to disable).",
        7200,
    ),
    seconds(
        "grpc-keepalive-timeout",
        "Additional duration of wait before closing a non-responsive connection (0 to disable).",
        20,
    ),
    text("cert", "identify secure connections with etcd servers using this TLS certificate file"),
    text("key", "identify secure connections with etcd servers using this TLS key file"),
    text("cacert", "verify certificates of TLS-enabled secure etcd servers using this CA bundle"),
    switch(
        "insecure-skip-tls-verify",
        "skip authentication of etcd server TLS certificates (CAUTION: this option should be enabled only for "
        "testing purposes)",
    ),
    text("cert-file", "identify secure connections to the proxy using this TLS certificate file"),
    text("key-file", "identify secure connections to the proxy using this TLS key file"),
    text("trusted-ca-file", "verify certificates of TLS-enabled secure proxy using this CA bundle"),
    strings(
        "listen-cipher-suites",
        "Comma-separated list of supported TLS cipher suites between client/proxy (empty will be auto-populated "
        "by Go).",
    ),
    switch("auto-tls", "proxy TLS using generated certificates"),
    text("client-crl-file", "proxy client certificate revocation list file."),
    number("self-signed-cert-validity", "The validity period of the proxy certificates, unit is year", 1, UINT),
    text("tls-min-version", "Minimum TLS version supported by grpc proxy. Possible values: TLS1.2, TLS1.3.", "TLS1.2"),
    text(
        "tls-max-version",
        "Maximum TLS version supported by grpc proxy. Possible values: TLS1.2, TLS1.3 (empty defers to Go).",
    ),
    switch(
        "experimental-serializable-ordering",
        "Ensure serializable reads have monotonically increasing store revisions across endpoints.",
    ),
    text("experimental-leasing-prefix", "leasing metadata prefix for disconnected linearized reads."),
    switch("experimental-enable-grpc-logging", "logging all grpc requests and responses"),
    switch("debug", "Enable debug-level logging for grpc-proxy."),
    number(
        "max-concurrent-streams", "Maximum concurrent streams that each client can open at a time.", 2**32 - 1, UINT32
    ),
)


def _group(name: str, start: Command) -> Command:
    return Command(name, f"{name} related command", commands=[start])


class Proxies(Program):
    """The `etcd` program when it is called with a subcommand."""

    package = "quorate.cli.etcd.proxies"
    context = Context
    abbreviates = False
    repeats = "{}\n"


PROXIES = Proxies(
    Command(
        "etcd",
        "",
        commands=[
            _group("gateway", Command("start", "start the gateway", "gateway:start", GATEWAY_FLAGS)),
            _group("grpc-proxy", Command("start", "start the grpc proxy", "grpc_proxy:start", GRPC_PROXY_FLAGS)),
        ],
    )
)
