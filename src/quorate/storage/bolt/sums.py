"""The checksums of branch and leaf pages: their layout, and how they are computed. `page` verifies them.

bbolt finds a key through the position in its element, so it ignores a gap between the element table and the first key.
Quorate keeps a page's checksums there. bbolt drops the gap when it rewrites a page, so they are never out of date.

    | header | element table | u32 sum of each element | u32 body sum | 3 zero bytes | u32 head sum | keys and values |
                               only in a leaf

A sum is the upper half of XXH3-64, with the seed 0 unless another is named.

    element    of its value, with the sum of its key as the seed. A read of one record hashes only that record.
    body       of all keys and values, so that a scan needs one call for a page. In a leaf with overflow pages, of the
               keys alone, each with the previous sum as the seed, so that a search reads no large value.
    head       of all bytes of the page before it.

A page is unprotected only if its first key begins at the table's end, or if it has no element and only zeros after its
header. Any other page must have valid sums. The gap's length is 3 modulo 4, so no flipped bit of a position or of the
count can close it. An inline bucket has no gap, because it is a value in its parent's page.
"""

from typing import Final

from librt.strings import BytesWriter, read_u32_be, write_u32_le
from xxhash import xxh3_64_digest

SUM_SIZE: Final = 4
TAIL_SIZE: Final = 11  # the gap without the sums of elements
_PADDING: Final = bytes(3)
_digest: Final = xxh3_64_digest  # compiled code looks up an imported name at each call, but not a constant


def checksum(data: bytes | memoryview, seed: int) -> int:
    """Return the sum of some bytes."""
    return int(read_u32_be(_digest(data, seed), 0))


def element_sum(key: bytes, value: bytes | memoryview) -> int:
    """Return the sum of a leaf's element."""
    return checksum(value, checksum(key, 0))


def seal(head: BytesWriter, body_sum: int) -> bytes:
    """Return a page up to its first key. `head` has its header, its table and the sums of its elements."""
    write_u32_le(head, body_sum)
    head.write(_PADDING)
    write_u32_le(head, checksum(head.getvalue(), 0))
    return head.getvalue()
