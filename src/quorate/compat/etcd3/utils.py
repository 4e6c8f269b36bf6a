"""Small conversions."""

from quorate.client.ranges import AnyLease, as_bytes, prefix_end

to_bytes = as_bytes
increment_last_byte = prefix_end
"""The end of the range of all keys with a prefix."""


def lease_to_id(lease: AnyLease | int | None) -> int:
    """Return the ID of a lease that is given as an object or an ID, or 0 for None."""
    return lease.id if isinstance(lease, AnyLease) else 0 if lease is None else int(lease)
