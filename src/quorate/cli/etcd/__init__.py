"""The `etcd` command.

Reading order: `command` (entry point), `flags` (the table of settings), `configfile` with `goyaml`, `values` (the given
values), `settings` (validation), `logger`, `help`. `discovery` finds the members of a new cluster, and `proxies` has
the subcommands `gateway` and `grpc-proxy`. `process_title` lets other programs find the process. `backup` checks the
backup settings, and starts `ops.backup.self_restore`.
"""
