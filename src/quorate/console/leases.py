"""Data for the Leases page. etcd lists only the IDs of leases, so the details are looked up for one page at a time."""

import asyncio
import heapq
import re
from bisect import bisect_left
from typing import Any

from starlette.exceptions import HTTPException

from quorate.client import Client, PermissionDeniedError
from quorate.console.browse import found_entry

PAGE = 50
BATCH_SIZE = 5  # concurrent lookups; each response has all keys of its lease
LISTED_KEYS, LEASE_KEYS = 3, 1000  # keys per lease: in the list, and when a single lease is shown
_IDS = 1 << 64  # IDs are signed in the API, and unsigned on the pages


def parse_id(text: bytes) -> int:
    """Return a hexadecimal lease ID as an unsigned number. Raises HTTPException."""
    if not re.fullmatch(rb"-?[0-9a-fA-F]{1,16}", text):
        raise HTTPException(400, "a lease ID has up to 16 hexadecimal digits, as `etcdctl lease list` prints it")
    return int(text, 16) % _IDS


async def one(client: Client, lease_id: int) -> dict[str, Any]:
    """Return one lease for JSON, or none if it does not exist. Raises EtcdError."""
    found = await _look_up(client, lease_id, LEASE_KEYS)
    return {"leases": [found] if found else []}


async def page(client: Client, start: int) -> dict[str, Any]:
    """Return the leases from the ID `start` on, and the IDs at which the adjacent pages start. Raises EtcdError."""
    ids = sorted(each % _IDS for each in await client.leases())
    first = bisect_left(ids, start)
    shown = ids[first : first + PAGE]
    found: list[dict[str, Any] | None] = []
    for at in range(0, len(shown), BATCH_SIZE):
        found += await asyncio.gather(*[_look_up(client, each, LISTED_KEYS) for each in shown[at : at + BATCH_SIZE]])
    return {
        "leases": [each for each in found if each],
        "total": len(ids),
        "before": first,
        "previous": f"{ids[max(first - PAGE, 0)]:x}" if first else "",
        "next": f"{ids[first + PAGE]:x}" if first + PAGE < len(ids) else "",
    }


async def _look_up(client: Client, lease_id: int, max_keys: int) -> dict[str, Any] | None:
    """Return a lease, or None if it has expired. It has no `keys` unless the user may read all of them."""
    signed = lease_id - _IDS if lease_id >= _IDS // 2 else lease_id
    keys: dict[str, Any] = {}
    try:
        lease = await client.lease_time_to_live(signed, keys=True)
    except PermissionDeniedError:
        lease = await client.lease_time_to_live(signed)
    else:
        first = [found_entry(key).as_json() for key in heapq.nsmallest(max_keys, lease.keys)]
        keys = {"keys": first, "key_count": len(lease.keys)}
    if lease.TTL < 0:
        return None
    return {"id": f"{lease_id:x}", "granted_s": lease.grantedTTL, "remaining_s": lease.TTL, **keys}
