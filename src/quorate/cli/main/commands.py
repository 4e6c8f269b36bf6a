"""The root of `quorate`: its list of commands, and its own help."""

lazy from importlib import import_module
lazy from typing import Any

from quorate.cli.framework.command import Command
from quorate.cli.quorate.declarations import (
    BACKUP,
    BLAME,
    CLIENTS,
    COMPLETION,
    CONSOLE,
    DOCTOR,
    DU,
    EXPORT,
    HISTORY,
    IMPORT,
    MAINTAIN,
    MEMBER,
    RECOVER,
    RESTORE,
    SLOW,
    TOP,
    UNDO,
    VERSION,
)
from quorate.cli.shared.flags import GUIDED_FLAGS


class Passthrough(Command):
    """A command that hands all its arguments, unparsed, to another program.

    `module` is relative to quorate.cli. Its function `main` runs the program, and its attribute `ROOT` (or the one that
    `declared_in` has) declares the program's commands and flags for shell completion. The program sees `argv0` as its
    name in `sys.argv`.
    """

    def __init__(self, name: str, short: str, argv0: str, module: str, declared_in: str = "") -> None:
        super().__init__(name, short)
        self.argv0 = argv0
        self.module = module
        self._declared_in = declared_in or module

    def main(self) -> Any:
        """Run the program on `sys.argv`. Return its exit status, unless it exits the process itself."""
        return import_module(f"quorate.cli.{self.module}").main()

    def declaration(self) -> Command:
        """Return this command with the program's subcommands and flags."""
        root: Command = import_module(f"quorate.cli.{self._declared_in}").ROOT
        return root.replace(name=self.name, short=self.short, inherits_flags=False)


_ABOUT = """\
Quorate is a drop-in replacement for etcd 3.7. This command inspects and operates a cluster, whether its members run \
Quorate or upstream etcd. It also runs Quorate's own etcd, etcdctl and etcdutl, even if upstream's are first on PATH."""
_EXAMPLES = """\
# Start a single member on 127.0.0.1:2379
quorate server

# In another terminal: write a key, check the cluster, open the console
quorate ctl put greeting hello
quorate doctor
quorate console

# Watch a remote cluster that requires client certificates
quorate top --endpoints=https://192.0.2.1:2379 \\
  --cacert=ca.pem --cert=client.pem --key=client-key.pem"""

ROOT = Command(
    "quorate",
    "Inspect and operate an etcd cluster",
    long=_ABOUT,
    example=_EXAMPLES,
    flags=GUIDED_FLAGS,
    sections={
        "Inspect a cluster:": ("doctor", "top", "clients", "slow", "du", "history", "blame", "console"),
        "Maintain and repair:": ("maintain", "member", "recover"),
        "Back up and restore:": ("backup", "restore", "undo", "export", "import"),
        "Set up and test a cluster:": ("certs", "benchmark"),
        "Run Quorate's etcd programs:": ("server", "ctl", "utl"),
        "Other commands:": ("version", "completion", "help"),
    },
    commands=[
        DOCTOR,
        TOP,
        DU,
        HISTORY,
        CONSOLE,
        CLIENTS,
        SLOW,
        MAINTAIN,
        MEMBER,
        RECOVER,
        BACKUP,
        RESTORE,
        UNDO,
        EXPORT,
        IMPORT,
        BLAME,
        Passthrough(
            "certs", "Create, list and renew TLS certificates, and rotate CAs", "quorate certs", "certs.command"
        ),
        Passthrough("benchmark", "Measure throughput and latency", "quorate benchmark", "benchmark.subcommand"),
        Passthrough("server", "Start a member (etcd)", "etcd", "etcd.command", "main.server"),
        Passthrough("ctl", "Manage keys, leases, members and users (etcdctl)", "etcdctl", "etcdctl.main"),
        Passthrough("utl", "Check and restore snapshots and data directories (etcdutl)", "etcdutl", "etcdutl.main"),
        VERSION,
        COMPLETION,
        Command(
            "help [command]",
            "Show help for a command",
            long='Show help for a command. "quorate COMMAND --help" does the same.',
            example="quorate help doctor\nquorate help ctl member add",
            plain=True,
        ),
    ],
)
