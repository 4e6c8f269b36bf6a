"""Read a backup like a cluster: a snapshot file, a stopped member's database, or an archive at a point.

Reading order: `index` (the records by key), `view` (a client that answers from the index), `scope` (selecting keys),
`snapshot_file` (checking and opening a file), `wal_ahead` (the writes that a member's database lacks).
"""
