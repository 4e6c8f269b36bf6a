"""On-disk storage: the write-ahead log (WAL), snapshot files and the backend database.

Reading order:
- WAL: `wal_record` (format), `wal_reader` (reading, crash recovery) with `wal_tail`, `wal` (writing).
- Snapshots: `snapfile` (the snapshot directory), `purge` (removing old files).
- Database: `schema` (buckets and keys), `bolt` (the bbolt file format), `batched_db` (buffered writes and commits) with
  `batch` and `commit_builder`, `view` (a pinned state), `backend` (the server's interface) with `defrag` and `nosync`,
  `received` (a database sent by the leader), `verification` (of a snapshot's pages),
  `read_ahead` and `progress` (for long scans).

All disk access goes through `quorate.interfaces.Disk`, and blocks.
"""
