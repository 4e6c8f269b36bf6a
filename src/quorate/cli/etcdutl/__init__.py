"""The `etcdutl` command: 3.6's commands with 3.5's forms kept, and `verify`, which is ours.

Reading order: `commands` (the one table), `main`, `context` (disk and log), `printer` (output formats), then
`snapshot`, `directory` (the rest), `verify`. The work itself is in `quorate.ops.offline`.
"""
