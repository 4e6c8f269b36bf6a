"""The `etcd` command.

Reading order: `command` (entry point), `flags` (the table of settings), `configfile` with `goyaml`, `values` (the given
values), `settings` (validation), `logger`, `help`. `discovery` finds the members of a new cluster, and `proxies` has
the subcommands `gateway` and `grpc-proxy`. `process_title` lets other programs find the process. `backup` checks the
backup settings, and starts `self_restore`, which uses `restore_staging`.
"""

from quorate.cli import explain_crashes


def main() -> None:
    """Run the command. The import is late so that other commands can use this package's modules without loading it."""
    explain_crashes()
    from quorate.cli.etcd import command

    command.main()
