"""The `quorate` command: one entry point for everything that Quorate adds to etcd.

Reading order: `commands` (the declarations), `main` (dispatch), `builtin` (`version` and `completion`), then one module
per command: `doctor`, `top`, `du`, `history` and `console`. etcdctl runs these five too.

To add a command, declare it in `commands`, list it in a section of the root's help, and write a function that takes
etcdctl's `Context`. A group such as `quorate backup run|list` is a `Command` with `commands=[...]`. Help, completion,
the connection flags and the ETCDCTL_* variables follow from the declaration.
"""
