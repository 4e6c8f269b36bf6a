"""`etcdutl check v2store`: finds keys written through the v2 API, which prevent etcd 3.6 from starting.

It checks the newest .snap file that is recorded in the WAL, and the entries after it. The only harmless v2 requests are
those that publish a member's attributes or set the cluster version.
Source: etcd 3.5's etcdutl/etcdutl/check_command.go.
"""

import re
from typing import Final

from quorate.interfaces import Disk, Log
from quorate.membership.v2store import decode_v2store
from quorate.ops.offline.contents import newest_snap
from quorate.ops.offline.files import BackupError, Paths
from quorate.raft.types import ENTRY_NORMAL, Entry
from quorate.server.boot.wal import read_wal
from quorate.server.shared.entry import V2, parse_entry
from quorate.storage.wal_record import WalSnapshot

_OWN: Final = re.compile(r"/0/members/[0-9a-fA-F]{1,16}/attributes|/0/version")


def check_v2_content(disk: Disk, paths: Paths, log: Log) -> None:
    """Raise BackupError if there is custom v2 content. Also raises CorruptError, OSError."""
    if not any(name.endswith(".wal") for name in disk.list_dir(paths.wal)):
        return
    snapshot = newest_snap(disk, paths, log)
    start = WalSnapshot()
    in_store = False
    if snapshot is not None:
        start = WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state)
        try:
            in_store = bool(decode_v2store(snapshot.data or b"").user_keys)
        except ValueError as error:
            raise BackupError(f"failed to recover v2store from snapshot: {error}") from None
    contents = read_wal(disk, paths.wal, start, log)
    in_log = any(_is_custom(entry) for entry in contents.entries)
    if in_store and in_log:
        raise BackupError("detected custom v2 content in both v2store and WAL records")
    if in_store:
        raise BackupError("detected custom content in v2store")
    if in_log:
        raise BackupError("detected custom v2 content in WAL records")


def _is_custom(entry: Entry) -> bool:
    if entry.type != ENTRY_NORMAL or not entry.data:
        return False
    parsed = parse_entry(entry.data, entry.index)
    if parsed.kind != V2:
        return False
    method, path = getattr(parsed.request, "Method", ""), getattr(parsed.request, "Path", "")
    return method != "PUT" or _OWN.fullmatch(path) is None
