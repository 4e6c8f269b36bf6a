"""The `etcdutl` command: upstream's commands, those that only 3.5 has, and Quorate's `verify`.

Reading order: `commands` (declarations), `main`, `context` (disk and log), `printer` (output formats), `compressed`
(gzip and zstd snapshots), then the commands in `snapshot`, `directory` and `verify`. They call `quorate.ops.offline`,
which does the work.
"""
