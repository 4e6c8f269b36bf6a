"""The output of --help: the usage on stderr and the flags on stdout. Both are etcd 3.7.4's, plus Quorate's flags."""

from typing import Final

from quorate.base.flag import Flag
from quorate.cli.etcd.flags import BETA_GATES, GATES, GONE, OWN, SECTIONS

USAGE = """Usage:

  etcd [flags]
    Start an etcd server.

  etcd --version
    Show the version of etcd.

  etcd -h | --help
    Show the help information about etcd.

  etcd --config-file
    Path to the server configuration file. Note that if a configuration file is provided, other command line flags and environment variables will be ignored.
    Duration-typed fields (for example --heartbeat-interval, --election-timeout,
    --watch-progress-notify-interval) must be specified as integer nanoseconds
    in the JSON/YAML file (e.g. 600000000000 for 10m); human-readable strings
    such as "10m" are only accepted on the command line.

  etcd gateway
    Run the stateless pass-through etcd TCP connection forwarding proxy.

  etcd grpc-proxy
    Run the stateless etcd v3 gRPC L7 reverse proxy.
"""  # noqa: E501

# Defaults that etcd's help omits, or shows differently from the actual value.
SHOWN: Final = {
    "data-dir": " '${name}.etcd'",
    "memory-mlock": "",
    "backend-bbolt-freelist-type": " 'map'",
    "backend-batch-interval": " ''",
    "max-concurrent-streams": " 'math.MaxUint32'",
    "grpc-keepalive-interval": " '2h'",
    "enable-grpc-gateway": "",
    "bcrypt-cost": " 10",
    "auth-token-ttl": " 300",
    "warning-unary-request-duration": " '300ms'",
    "compact-hash-check-time": " '1m'",
    "compaction-batch-limit": " 1000",
    "watch-progress-notify-interval": " '10m'",
    "bootstrap-defrag-threshold-megabytes": "",
    "compaction-sleep-interval": "",
    "downgrade-check-time": "",
    "snapshot-catchup-entries": "",
}
NO_FINAL_PERIOD: Final = (
    "initial-cluster-state",
    "v2-deprecation",
    "enable-pprof",
)  # etcd's help omits their final period


def _flags() -> str:
    shown = {section: "".join([_entry(flag) for flag in flags if not flag.gate]) for section, flags in SECTIONS}
    upstream = "".join([f"\n{section}:\n{text}" for section, text in shown.items() if section not in (GONE, OWN)])
    return f"""{upstream}
CAUTIOUS with unsafe flag! It may break the guarantees given by the consensus protocol!

{OWN}:
{shown[OWN]}Flags of etcd 3.5 and 3.6 that are not listed here also work. A warning names their replacements.
Unlike etcd, Quorate accepts durations such as "10m" in the configuration file, and sizes such as "8GB" or "8Gi".
"""


def _entry(flag: Flag) -> str:
    text = flag.help.removesuffix(".") if flag.name in NO_FINAL_PERIOD else flag.help
    if flag.name == "feature-gates":
        text += " Options are:"
        for name, value in GATES.items():
            stage = "BETA" if name in ("AllBeta", *BETA_GATES) else "ALPHA"
            text += f"\n{name}=true|false ({stage} - default={str(value).lower()})"
    default = SHOWN.get(flag.name, f" '{flag.default}'")
    lines = "".join([f"    {line}\n" for line in text.split("\n")])
    return f"  --{flag.name}{default}\n{lines}"


FLAGS: Final = _flags()
"""The flags that etcd's help lists, followed by Quorate's own."""
