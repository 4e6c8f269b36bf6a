"""Writes and reads the keys of the tests of undo and import."""

from quorate.client import ops


def content(client, prefix: bytes | str = "") -> dict[bytes, tuple[bytes, int]]:
    return {pair.key: (pair.value, pair.lease) for pair in client.range(prefix, prefix=True).kvs}


def fill(client, keys: list[str], value: str = "old", batch: int = 100) -> int:
    for at in range(0, len(keys), batch):
        response = client.txn([], [ops.put(key, value) for key in keys[at : at + batch]])
    return response.header.revision
