"""Declare and run commands with the behaviour and the texts of spf13/cobra and spf13/pflag, which etcd uses.

A command is a declaration plus a function that takes a context. Parsing, help and completion follow from the
declaration.

Reading order: `command` (declarations), `flags` (parsing), `program` (dispatch and exit codes), `usage` (help in
cobra's layout), `guide` (help for Quorate's own programs), `completion` (shell scripts), `builtin` (`version` and
`options`), `process` (signals and standard streams), `terminal` (colours, tables, password prompts, progress bars),
`confirm`.
"""
