"""Stops a migration that would lose keys of etcd's v2 API, as etcd 3.6 does.

Such keys are in the .snap file, and Quorate's next Raft snapshot lacks them. Only Quorate's first start on a directory
is refused. A member that already runs Quorate can get v2 keys from an etcd leader, and must still restart.

Two things show that Quorate has run. Its WAL has the v3 request with which this member published its attributes, where
etcd up to 3.5 uses a v2 request. That entry can be purged or still to come, so a member also leaves a file when it
stores a leader's snapshot with v2 keys.

Source: etcd 3.6's server/storage/util.go (AssertNoV2StoreContent).
"""

from contextlib import closing, suppress
from typing import Final

from quorate.base.start_error import StartError
from quorate.errors import CorruptError
from quorate.interfaces import Disk, NullLog
from quorate.proto.membership_pb2 import ClusterMemberAttrSetRequest
from quorate.raft.codec import decode_entry
from quorate.raft.types import ENTRY_NORMAL
from quorate.server.boot.wal import read_metadata
from quorate.server.consensus.received_snapshot import V2_KEYS_RECEIVED
from quorate.server.shared.config import ServerConfig
from quorate.server.shared.entry import parse_entry
from quorate.storage.wal_reader import RecordReader, list_segments
from quorate.storage.wal_record import ENTRY, METADATA

_NAMED_MAX: Final = 5


class V2KeysError(StartError):
    """The newest Raft snapshot has keys of the v2 API."""

    headline = "illegal v2store content"


def refuse_v2_keys(disk: Disk, config: ServerConfig, keys: list[str]) -> None:
    """Raise V2KeysError if the newest snapshot has these v2 keys, and Quorate has never run on the directory."""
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
