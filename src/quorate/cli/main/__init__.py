"""The entry point of `quorate`. It runs the commands of `cli.quorate`, and passes the others to their programs.

Reading order: `commands` (the list), `program` (dispatch), `completion`, `server` (the flags of `etcd`, for it).
"""
