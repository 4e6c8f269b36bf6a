"""`quorate backup`, `quorate restore` and `quorate undo`. The work is done in `quorate.ops.backup`.

Reading order: `commands` (declarations), `common` (flags, errors and progress), `run` (the agent), `listing`, `upkeep`
(`verify`, `prune` and `keygen`), `restore`, and `undo` with `undo_command` (its declaration) and `undo_report`.
"""
