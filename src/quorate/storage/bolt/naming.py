"""Names a damaged entry of etcd's database in an error. Any of its bytes may be wrong, also those of the name."""

from typing import Final

from quorate.base.gotext import quote

_SHOWN_BYTES: Final = 256
_KEY_FIELD: Final = 0x0A  # the first field of a KeyValue


def describe_entry(key: bytes, value: bytes | memoryview) -> str:
    """Return the revision and the key of a record of the bucket `key`, or else the entry's own key."""
    if len(key) not in (17, 18) or key[8:9] != b"_":
        return f"the entry {quote(key[:_SHOWN_BYTES])}"
    revision = f"revision {int.from_bytes(key[:8])}/{int.from_bytes(key[9:17])}"
    record = bytes(value[: 3 + _SHOWN_BYTES])
    if len(record) < 3 or record[0] != _KEY_FIELD:
        return revision
    start, length = (2, record[1]) if record[1] < 0x80 else (3, record[1] & 0x7F | record[2] << 7)
    return f"{revision} of the key {quote(record[start : start + length])}"
