"""The `etcdctl` command: that of etcd 3.7, plus the forms of 3.4 and 3.5 that still have a meaning.

Reading order:
- `commands` and `flags` (the declarations), `main`, `context` (the flags, arguments and cluster that a command gets).
- `connect`, `session` and `session_watch` (the blocking connection).
- `printers` (output formats).
- The commands: `kv`, `txn`, `watch`, `lease`, `lock`, `member`, `endpoint`, `health`, `maintenance`, `auth`, `user`,
  `snapshot`, `offline`, `mirror` and `check`; `v2` (ETCDCTL_API=2).

Modules are imported lazily, because imports take most of the time of `etcdctl get`. To add a command, declare it in
`commands` and write a function that takes the context.
"""
