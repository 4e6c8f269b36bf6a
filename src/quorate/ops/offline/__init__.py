"""Operations on the files of a stopped member, used by `etcdutl` and by `etcdctl snapshot status|restore`.

Reading order:
- Helpers: `files` (paths, opening the database), `contents` (the WAL and .snap files), `records` (checks of the `key`
  bucket).
- Snapshots: `status`, `restore` with `file_origin`, `hashkv`.
- Verification: `findings` (the report), `database` (checks of the database), `verify`.
- Other commands: `defrag`, `migrate`, `v2content` (`check v2store`), `legacy` (`backup` of etcd 3.5).
- `recover/`: `quorate recover`, for a cluster that has lost quorum.

All functions block on the `Disk` interface and report progress to a `Log`. A rejected operation raises `BackupError`,
with etcd's text if etcd has one. Corruption raises `CorruptError`, which names the file and offset.
"""
