"""Stops a migration that would lose keys of etcd's v2 API, as etcd 3.6 does.

Such keys are in the .snap file or in the WAL's later entries, and Quorate's next Raft snapshot lacks them. Only
Quorate's first start on a directory is refused. A member that already runs Quorate can get v2 keys from an etcd leader,
and must still restart.

Two things show that Quorate has run. Its WAL has the v3 request with which this member published its attributes, where
etcd up to 3.5 uses a v2 request. That entry can be purged or still to come, so a member also leaves a file when it
stores a leader's snapshot with v2 keys, or applies a v2 write.

Source: etcd 3.6's server/storage/util.go (AssertNoV2StoreContent).
"""

from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from itertools import accumulate
from typing import Final

from quorate.base.start_error import StartError
from quorate.errors import CorruptError
from quorate.interfaces import Disk, NullLog
from quorate.proto.etcdserver_pb2 import Request
from quorate.proto.membership_pb2 import ClusterMemberAttrSetRequest
from quorate.raft.codec import decode_entry
from quorate.raft.types import ENTRY_NORMAL, Entry
from quorate.server.apply.v2_entries import V2_KEYS_RECEIVED, writes_v2_key
from quorate.server.boot.wal import read_metadata
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import parse_entry
from quorate.server.shared.raft_log import loaded
from quorate.storage.wal_reader import RecordReader, list_segments
from quorate.storage.wal_record import ENTRY, METADATA

_NAMED_MAX: Final = 5
# An entry is parsed only if it has one of these: the method of a v2 request that stores or removes keys.
_MARKS: Final = (b"\x12\x03PUT", b"\x12\x04POST", b"\x12\x06DELETE", b"\x12\x04SYNC")


class V2KeysError(StartError):
    """The newest Raft snapshot or the WAL has keys of the v2 API."""

    headline = "illegal v2store content"


def refuse_v2_keys(disk: Disk, config: ServerConfig, keys: list[str]) -> None:
    """Raise V2KeysError if there are any of these v2 keys, and Quorate has never run on the directory."""
    if not keys or disk.exists(f"{config.data_dir}/member/{V2_KEYS_RECEIVED}") or _has_published(disk, config.wal_dir):
        return
    named = ", ".join(keys[:_NAMED_MAX]) + (f" and {len(keys) - _NAMED_MAX} more" if len(keys) > _NAMED_MAX else "")
    raise V2KeysError(
        f"detected disallowed custom content in v2store for stage --v2-deprecation=write-only: {named}. Quorate has no "
        "v2 API, and would drop these keys. The data directory is unchanged. To remove them, start the old etcd with "
        "--enable-v2 --snapshot-count=1, copy what you need to v3, and run its `ETCDCTL_API=2 etcdctl --no-sync "
        "--endpoints=URL rm --recursive KEY` for each key (for users and roles: `auth disable`, `user remove` and "
        "`role remove`). Restart the old etcd once more with these flags, and then migrate without them. etcd 3.4 "
        "cannot start beside Quorate, so roll back the other members first. To drop the keys instead, start Quorate "
        "with --v2-deprecation=write-only-skip-check, or that setting in its --config-file, and remove it before a "
        "rollback"
    )


def keys_in_log(entries: list[Entry]) -> list[str]:
    """Return the top-level v2 keys, users and roles that the entries store, and do not certainly remove again.

    A conditional request may have failed, so a conditional write counts, and a conditional removal does not.
    """
    keys: set[str] = set()
    deleted: set[tuple[str, bool]] = set()  # by later requests: the path, and whether with all keys below it
    expired_ns = 0
    for request in _requests(reversed(entries)):
        path = request.Path.rstrip("/")
        if request.Method == "SYNC":
            expired_ns = max(expired_ns, request.Time)
        elif request.Method == "DELETE" and not (request.PrevValue or request.PrevIndex):
            deleted |= {(path, False), (path, request.Recursive)}
        elif writes_v2_key(request) and not 0 < request.Expiration <= expired_ns and (path, False) not in deleted:
            parents = accumulate(path.split("/"), lambda above, name: f"{above}/{name}")
            if not any((each, True) in deleted for each in parents):
                keys.add(_top_level(path))
    return sorted(keys - {""})


def has_v2_writes(entries: Iterable[Entry]) -> bool:
    """Return whether any of the entries stores a key through the v2 API."""
    return any(map(writes_v2_key, _requests(entries)))


def _requests(entries: Iterable[Entry]) -> Iterator[Request]:
    for entry in entries:
        data = loaded(entry).data if entry.type == ENTRY_NORMAL else None
        if data and any(mark in data for mark in _MARKS):
            request = parse_entry(data, entry.index).request
            if isinstance(request, Request):
                yield request


def _top_level(path: str) -> str:
    """Return the name that `Membership.user_keys` has for a path, or "" for the settings of authentication."""
    root, _, below = path.removeprefix("/").partition("/")
    first, _, rest = below.partition("/")
    if root != "2":
        return f"/{first}"
    return f"{first.removesuffix('s')} {rest}" if rest else ""


def _has_published(disk: Disk, wal_dir: str) -> bool:
    """Return whether any segment of the WAL has a v3 request that publishes its own member's attributes."""
    member_id = 0
    for name in reversed(list_segments(disk, wal_dir, NullLog())):
        # A start reports corruption in the segments that it needs.
        with closing(disk.open(f"{wal_dir}/{name}", read_only=True)) as file, suppress(CorruptError, ValueError):
            reader = RecordReader([file])
            while (kind := reader.next()) > 0:
                if kind == METADATA:
                    member_id = read_metadata(reader.data, wal_dir)[0]
                elif kind == ENTRY and (entry := decode_entry(reader.data)).type == ENTRY_NORMAL:
                    request = parse_entry(entry.data or b"", entry.index).request
                    if isinstance(request, ClusterMemberAttrSetRequest) and request.member_ID == member_id:
                        return True
    return False
