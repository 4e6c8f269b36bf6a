"""The commands of `quorate`, and their help texts.

`doctor`, `top`, `du`, `history` and `console` are declared in `etcdctl.commands`, because etcdctl has them too and must
not import another module at start-up.
"""

from __future__ import annotations

from quorate._typing import Any, import_module
from quorate.cli.etcdctl.commands import QUORATE_COMMANDS
from quorate.cli.framework.command import COMPLETION, Command
from quorate.cli.quorate.backup.commands import BACKUP, RESTORE
from quorate.cli.quorate.backup.undo_command import UNDO
from quorate.cli.quorate.blame_command import BLAME
from quorate.cli.quorate.clients_commands import CLIENTS, SLOW
from quorate.cli.quorate.flags import GLOBAL_FLAGS
from quorate.cli.quorate.recover.declaration import RECOVER
from quorate.cli.quorate.repair.commands import MAINTAIN, MEMBER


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
_COMPLETION_ABOUT = """\
Print a script that makes your shell complete the commands and flags of quorate, including those of "quorate ctl" and \
"quorate utl". To load it in every new shell, add the matching line below to the shell's startup file."""
_COMPLETION_EXAMPLES = """\
# bash (~/.bashrc)
eval "$(quorate completion bash)"

# zsh (~/.zshrc, after compinit)
eval "$(quorate completion zsh)"

# fish (~/.config/fish/config.fish)
quorate completion fish | source

# PowerShell ($PROFILE)
quorate completion powershell | Out-String | Invoke-Expression"""

ROOT = Command(
    "quorate",
    "Inspect and operate an etcd cluster",
    long=_ABOUT,
    example=_EXAMPLES,
    flags=GLOBAL_FLAGS,
    sections={
        "Inspect a cluster:": ("doctor", "top", "clients", "slow", "du", "history", "blame", "console"),
        "Maintain and repair:": ("maintain", "member", "recover"),
        "Back up and restore:": ("backup", "restore", "undo"),
        "Set up and test a cluster:": ("certs", "benchmark"),
        "Run Quorate's etcd programs:": ("server", "ctl", "utl"),
        "Other commands:": ("version", "completion", "help"),
    },
    commands=[
        *QUORATE_COMMANDS,
        CLIENTS,
        SLOW,
        MAINTAIN,
        MEMBER,
        RECOVER,
        BACKUP,
        RESTORE,
        UNDO,
        BLAME,
        Passthrough("certs", "Create or renew TLS certificates for a cluster", "quorate certs", "certs.command"),
        Passthrough("benchmark", "Measure throughput and latency", "quorate benchmark", "benchmark.subcommand"),
        Passthrough("server", "Start a member (etcd)", "etcd", "etcd", "quorate.server_declaration"),
        Passthrough("ctl", "Manage keys, leases, members and users (etcdctl)", "etcdctl", "etcdctl.main"),
        Passthrough("utl", "Check and restore snapshots and data directories (etcdutl)", "etcdutl", "etcdutl.main"),
        Command(
            "version",
            "Print the versions of Quorate, etcd and Python",
            "builtin:version",
            long="Print the version of Quorate, the etcd version that it is compatible with, and the Python version.",
            example="quorate version\nquorate version -w json",
            exact=0,
            plain=True,
        ),
        COMPLETION.replace(
            short="Print a shell completion script",
            run="builtin:completion",
            long=_COMPLETION_ABOUT,
            example=_COMPLETION_EXAMPLES,
        ),
        Command(
            "help [command]",
            "Show help for a command",
            long='Show help for a command. "quorate COMMAND --help" does the same.',
            example="quorate help doctor\nquorate help ctl member add",
            plain=True,
        ),
    ],
)
