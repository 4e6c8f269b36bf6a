"""Data for a key's History tab: its retained versions, a page at a time."""

from asyncio import to_thread
from typing import Any

from quorate.client import Client, CompactedError
from quorate.console.display import DIFF_LINES, compare, kind_of
from quorate.ops.keys.history import DELETE, history

PAGE = 30


async def page(client: Client, key: bytes, until: int, *, reveal: bool, serializable: bool) -> dict[str, Any]:
    """Return a page of versions from the revision `until` back, for JSON. Raises EtcdError.

    `older` is the `until` of the next page, or 0. A version can be read at its `rev`.
    """
    found = await history(client, key, limit=PAGE + 1, until=until, serializable=serializable)  # one to compare with
    known = found.revisions
    listed = known[:-1] if found.more and len(known) > 1 else known
    steps: list[dict[str, Any]] = []
    for each, earlier in zip(listed, [*known[1:], None], strict=False):
        step = {"kind": kind_of(each.kind == DELETE, each.version), "size": len(each.value), "diff": None}
        if each.kind != DELETE and earlier is not None:
            step |= await to_thread(compare, key, earlier.value, each.value, reveal, DIFF_LINES)
        steps.append({**step, "mod": each.mod_revision, "rev": each.mod_revision})
    if steps and listed is known:
        # A compaction keeps the version that is current at its revision, but not the revision that wrote it.
        try:
            await client.range(key, revision=known[-1].mod_revision, count_only=True, serializable=True)
        except CompactedError:
            steps[-1]["rev"] = known[-2].mod_revision - 1 if len(known) > 1 else until or found.revision
    older = listed[-1].mod_revision - 1 if listed else found.searched
    return {"revisions": steps, "older": older if found.more else min(older, found.searched), "more": found.more}
