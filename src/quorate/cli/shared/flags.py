"""The global flags of etcdctl and `quorate`."""

from quorate.cli.framework.flags import Flag, number, seconds, strings, switch, text

WRITE_OUT_FLAG = text("write-out", "set the output format (fields, json, protobuf, simple, table)", "simple", "w")
WRITE_OUT_FLAG.completions = lambda: ("fields", "json", "protobuf", "simple", "table")
GLOBAL_FLAGS = [
    text(
        "auth-jwt-token",
        "JWT token used for authentication (if this option is used, --user and --password should not be set)",
    ),
    text("cacert", "verify certificates of TLS-enabled secure servers using this CA bundle"),
    text("cert", "identify secure client using this TLS certificate file"),
    seconds("command-timeout", "timeout for short running command (excluding dial timeout)", 5),
    switch("debug", "enable client-side debug logging"),
    seconds("dial-timeout", "dial timeout for client connections", 2),
    text("discovery-srv", "domain name to query for SRV records describing cluster endpoints", "", "d"),
    text("discovery-srv-name", "service name to query when using DNS discovery"),
    strings("endpoints", "gRPC endpoints", "127.0.0.1:2379"),
    switch("hex", "print byte strings as hex encoded strings"),
    switch("insecure-discovery", "accept insecure SRV records describing cluster endpoints", True),
    switch(
        "insecure-skip-tls-verify",
        "skip server certificate verification (CAUTION: this option should be enabled only for testing purposes)",
    ),
    switch("insecure-transport", "disable transport security for client connections", True),
    seconds("keepalive-time", "keepalive time for client connections", 2),
    seconds("keepalive-timeout", "keepalive timeout for client connections", 6),
    text("key", "identify secure client using this TLS key file"),
    number("max-recv-bytes", 'client-side response receive limit in bytes (if 0, it defaults to "math.MaxInt32")'),
    number(
        "max-request-bytes",
        "client-side request send limit in bytes (if 0, it defaults to 2.0 MiB (2 * 1024 * 1024).)",
    ),
    text(
        "password",
        "password for authentication (if this option is used, --user option shouldn't include password)",
    ),
    text("user", "username[:password] for authentication (prompt if password is not supplied)"),
    WRITE_OUT_FLAG.replace(completions=lambda: [*WRITE_OUT_FLAG.completions(), "yaml"]),
]

FLAGS_NOTE = (
    'All connection flags of etcdctl work, before or after the command; "quorate ctl options" lists them. You can also '
    "set them as ETCDCTL_* variables, such as ETCDCTL_ENDPOINTS."
)
_MAIN_FLAGS = {
    "endpoints": "client URLs of the members, separated by commas",
    "cacert": "CA file for verifying the members' certificates",
    "cert": "client certificate file",
    "key": "client key file",
    "user": "NAME or NAME:PASSWORD; prompts for a missing password",
    "write-out": "output format: simple or json",
}


def _guided_flags() -> list[Flag]:
    flags = {flag.name: flag for flag in GLOBAL_FLAGS}
    flags["write-out"] = flags["write-out"].replace(completions=lambda: ("simple", "json"))
    main = [flags.pop(name).replace(usage=usage) for name, usage in _MAIN_FLAGS.items()]
    return main + [flag.replace(hidden=True) for flag in flags.values()]


GUIDED_FLAGS = _guided_flags()
"""The same flags for `quorate`, whose help shows only the main ones, with shorter descriptions."""
