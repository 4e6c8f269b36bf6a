"""`quorate backup` and `quorate restore`. The work is done in `quorate.ops.backup`.

Reading order: `commands` (declarations), `common` (flags, errors and progress), `run` (the agent), `listing`, `upkeep`
(`verify`, `prune` and `keygen`), `restore`.
"""
