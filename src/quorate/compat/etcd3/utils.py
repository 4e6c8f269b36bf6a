"""Small conversions."""

from __future__ import annotations

from quorate.client.ranges import as_bytes, prefix_end
from quorate.compat.etcd3.leases import Lease

to_bytes = as_bytes
increment_last_byte = prefix_end
"""The end of the range of all keys with a prefix."""


def lease_to_id(lease: Lease | int | None) -> int:
    """Return the ID of a lease that is given as an object or an ID, or 0 for None."""
    return lease.id if isinstance(lease, Lease) else int(lease or 0)
