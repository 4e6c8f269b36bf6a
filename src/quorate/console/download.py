"""Download a prefix as a file for `quorate import`.

The browser requests the file in parts and joins them. So the console holds only one part, and a failure leaves no file.
"""

from typing import Any

from starlette.exceptions import HTTPException

from quorate.client import Client, CompactedError
from quorate.client.ranges import span
from quorate.console.browse import NAME_BYTES
from quorate.console.urls import quote_key
from quorate.ops.keys import export
from quorate.ops.keys.paging import Pager

PART_BYTES = 1 << 20  # a part ends with the page that reaches this size


async def read_part(client: Client, prefix: bytes, start: bytes, revision: int, offset: int) -> dict[str, Any]:
    """Return the part that begins with the key `start`, at `offset` in the file. Raises EtcdError and HTTPException."""
    first, end = span(prefix, None, prefix=True)
    pager = Pager([(max(start, first), end)], revision)
    texts, size = [], offset
    while pager.rest and (size - offset < PART_BYTES or len(pager.rest[0][0]) > NAME_BYTES):  # `next` must fit a URL
        try:
            page = await pager.next_page(client)
        except CompactedError:
            raise HTTPException(409, "the revision was compacted during the download; try again") from None
        text = ("" if size else export.opening(page)) + export.entries_text(page.kvs, is_first=not size)
        texts.append(text if pager.rest else text + export.CLOSING)
        size += len(texts[-1])
        if size > export.BYTES_MAX:
            raise HTTPException(413, f"the file would be {export.TOO_LARGE}")
    following = pager.rest[0][0] if pager.rest else b""
    return {"text": "".join(texts), "next": quote_key(following), "at": pager.revision, "size": size}
