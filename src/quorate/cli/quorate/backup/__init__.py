"""`quorate backup`. The work is done in `quorate.ops.backup`.

Reading order: `declaration`, `command` (one function per subcommand), `agent` (for `backup run`), `text` (the output).
"""
