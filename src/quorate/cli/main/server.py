"""The flags and subcommands of `etcd` as one `Command`, for the completion of `quorate server`."""

from quorate.cli.etcd.flags import definitions
from quorate.cli.etcd.proxies.commands import PROXIES
from quorate.cli.framework.command import Command

ROOT = Command(
    "etcd",
    "",
    flags=definitions(),
    commands=[proxy.replace(inherits_flags=False) for proxy in PROXIES.root.commands],
)
