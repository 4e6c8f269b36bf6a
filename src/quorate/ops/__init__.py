"""Operator tools.

Reading order: `probe` (collects the state of a cluster), `doctor` (checks that state), `keys` (inspects the keyspace),
`offline` (reads and changes the files of a stopped member). The first three are clients, and work with upstream etcd
too.
"""
