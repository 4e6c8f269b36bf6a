"""Operator tools. `probe`, `doctor` and `keys` are clients of any etcd; `offline` reads a stopped member's files."""
