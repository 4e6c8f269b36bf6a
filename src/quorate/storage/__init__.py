"""What is on disk.

Reading order: `wal_record` (the format of the write-ahead log), `wal_reader` (reading it, and what a crash does to it),
`wal` (writing it); `snapfile` (the snapshot directory), `purge`; `schema` (buckets and keys), `bolt` (the database's
file format, a room of its own), `batched_db` (an open batch over a database file: writing, reading, committing) with
`batch` and `commit_builder`, `view` (a pinned state), `backend` (what the server writes to) with `defrag`.

All of it reaches the disk through `quorate.interfaces.Disk`, and blocks while it does.
"""
