"""Finds the leases that committed entries revoke, before this member has applied those entries.

Another member may already have applied such an entry, deleted the lease's keys, and acknowledged the revocation.
"""

from collections import OrderedDict
from typing import Final

from quorate.base.protowire import BYTES
from quorate.proto.rpc_pb2 import LeaseRevokeRequest
from quorate.raft.log import Log
from quorate.raft.types import ENTRY_NORMAL, NO_LIMIT
from quorate.server.shared.entry import LEASE_REVOKE, parse_entry

_REVOKE_TAG: Final = LEASE_REVOKE << 3 | BYTES  # the first byte: in etcd's entries too, the request precedes the header


class RevokedLeases:
    """Examines each entry at most once, and parses only revocations."""

    def __init__(self) -> None:
        self._indexes: OrderedDict[int, int] = OrderedDict()  # by lease, of its last revocation; in log order
        self._scanned_index = 0

    def contains(self, lease_id: int, log: Log, applied_index: int) -> bool:
        """Return whether a committed entry after `applied_index` asks to revoke a lease."""
        indexes = self._indexes
        while indexes and indexes[next(iter(indexes))] <= applied_index:
            indexes.popitem(last=False)
        first = max(self._scanned_index + 1, applied_index + 1, log.first_index())
        if first <= log.committed:
            for entry in log.slice(first, log.committed + 1, NO_LIMIT):
                data = entry.data
                if entry.type == ENTRY_NORMAL and data and data[0] == _REVOKE_TAG:
                    request = parse_entry(data, entry.index).request
                    if isinstance(request, LeaseRevokeRequest):
                        indexes[request.ID] = entry.index
                        indexes.move_to_end(request.ID)
            self._scanned_index = log.committed
        return lease_id in indexes
