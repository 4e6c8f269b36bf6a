"""Find out whether a missing key is the prefix of other keys, so that a command can suggest --prefix.

The result is only a hint, so the search is short and never fails: after an error or a timeout, nothing is found.
Earlier revisions are sampled with count-only reads, which can miss short-lived keys. A watch would find those, but
would make upstream etcd read all values that were written since.
"""

import asyncio
from contextlib import suppress
from typing import Final, NamedTuple

from quorate.client.aio import Client
from quorate.client.errors import CompactedError, EtcdError
from quorate.client.ranges import prefix_end
from quorate.ops.keys.history import SEARCHED_REVISIONS, oldest_revision

TIMEOUT_S: Final = 3.0


class NearKeys(NamedTuple):
    """The other keys that begin with a key."""

    existing: int = 0  # how many there are now
    deleted_with: int = 0  # the revision that deleted the key and some of them
    existed_at: int = 0  # a revision that had some, if there are none now


async def count_near(client: Client, key: bytes, revision: int = 0) -> int | None:
    """Return how many other keys begin with a key, or None if that cannot be read."""
    with suppress(EtcdError, TimeoutError):
        async with asyncio.timeout(TIMEOUT_S):
            return await _count(client, key, revision)
    return None


async def near_missing(client: Client, key: bytes, deleted: int = 0, since: int = 0) -> NearKeys:
    """Describe the keys that begin with a key, unless it exists. `deleted` is the revision that deleted it, if known.

    The search goes back to the revision `since`, or if that is 0, by SEARCHED_REVISIONS.
    """
    with suppress(EtcdError, TimeoutError):
        async with asyncio.timeout(TIMEOUT_S):
            own = await client.range(key, count_only=True)
            if own.count:
                return NearKeys()
            existing, current = await _count(client, key, 0), own.header.revision
            with suppress(CompactedError):
                if deleted and await _count(client, key, deleted - 1) > await _count(client, key, deleted):
                    return NearKeys(existing, deleted_with=deleted)
            if existing:
                return NearKeys(existing)
            first = max(since - 1 if since else current - SEARCHED_REVISIONS, 1)
            return NearKeys(existed_at=await _sample(client, key, first, current))
    return NearKeys()


async def _sample(client: Client, key: bytes, first: int, current: int) -> int:
    """Return a revision at which other keys began with `key`, or 0. The steps grow with the distance."""
    oldest, revision = await oldest_revision(client, key, first, current), current
    while revision > oldest:
        revision = max(revision - 1 - (current - revision) // 8, oldest)
        if await _count(client, key, revision):
            return revision
    return 0


async def _count(client: Client, key: bytes, revision: int) -> int:
    return (await client.range(key + b"\0", prefix_end(key), revision=revision, count_only=True)).count
