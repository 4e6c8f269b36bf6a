"""Converts keys, ranges, prefixes and leases to the fields of a request."""

lazy from quorate.client.errors import LeaseLostError

Data = bytes | str


class NoKey(bytes):
    """The `key` of a lock or election that is not held. It is empty, which programs test for.

    A comparison uses `last` instead, the key that was held last, so that a fenced write fails its comparison.
    """

    last = b""


class AnyLease:
    """Base of the lease objects of all clients. A call that takes a lease ID also takes one of these."""

    DESCRIPTION = "a lease"
    id: int


LeaseId = int | AnyLease


def as_lease_id(lease: LeaseId | None) -> int:
    """Return the ID of a lease, or 0 for None."""
    return lease.id if isinstance(lease, AnyLease) else lease or 0


def as_bytes(data: Data | None, name: str = "key") -> bytes:
    """Encode a str as UTF-8, and return bytes unchanged. Raises TypeError, which calls the argument `name`."""
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, bytes):
        return data
    raise TypeError(f"{name} must be bytes or str, not {'None' if data is None else type(data).__name__}")


def compared_key(key: Data) -> bytes:
    """Return the key of a comparison. Raises LeaseLostError for the key of a lock or election that was never held."""
    if not isinstance(key, NoKey):
        return as_bytes(key)
    if not key.last:  # its revision is 0, which equals the revision of any missing key
        error = LeaseLostError()
        error.args = ("cannot fence with a lock or election that this process has never held; acquire it first",)
        raise error
    return key.last


def as_text(data: Data) -> str:
    """Decode bytes as UTF-8, and return a str unchanged."""
    return data.decode() if isinstance(data, bytes) else data


def span(key: Data, end: Data | None, prefix: bool | None, from_key: bool | None = False) -> tuple[bytes, bytes]:
    """Return the key and range_end of a request; the empty prefix means all keys. Raises ValueError for a conflict."""
    start = as_bytes(key, "the prefix" if prefix else "key")
    given = b"" if end is None else as_bytes(end, "end")
    if not prefix and not from_key:
        return start, given
    range_end = prefix_end(start) if prefix else b"\0"
    if given not in (b"", range_end) or (from_key and range_end != b"\0"):
        raise ValueError("end, prefix=True and from_key=True select different keys; pass only one of them")
    return start or b"\0", range_end


def deleted_span(key: Data, end: Data | None, prefix: bool | None, instead: str) -> tuple[bytes, bytes]:
    """Like `span`, but raise ValueError for the empty prefix, which is often an unset setting.

    That includes an empty key with the `prefix_end` of one, which a proxy with a namespace would accept. `instead` is
    the call that deletes all keys deliberately.
    """
    start, range_end = span(key, end, prefix)
    if not key and range_end == b"\0":
        raise ValueError(f"cannot delete an empty prefix, because it selects all keys; if you mean that, use {instead}")
    return start, range_end


def prefix_end(prefix: bytes) -> bytes:
    """Return the end of the range of all keys with a prefix; b"\\0", meaning no end, when there is no greater key."""
    for at in range(len(prefix) - 1, -1, -1):
        if prefix[at] < 0xFF:
            return prefix[:at] + bytes([prefix[at] + 1])
    return b"\0"


def shared_length(one: bytes, other: bytes) -> int:
    """Return the length of the prefix that two keys share."""
    length = min(len(one), len(other))
    return next((at for at in range(length) if one[at] != other[at]), length)


def range_text(key: bytes, end: bytes) -> str:
    """Return a key range in words, such as `prefix "/registry/pods/"`. It is safe to print."""
    first, last = (f'"{printable(each.decode(errors="backslashreplace"))}"' for each in (key, end))
    if not end:
        return first
    if end == b"\0":
        return "all keys" if key == b"\0" else f"keys from {first}"
    return f"prefix {first}" if end == prefix_end(key) else f"keys from {first} to {last}"


def printable(text: str) -> str:
    """Escape the characters that a terminal would not show as text."""
    return "".join([each if each.isprintable() else each.encode("unicode_escape").decode() for each in text])
