"""The kinds of corruption. Each takes a file's content and its page or sector size, and returns new content."""

import random
from collections.abc import Callable

from quorate.storage import schema
from tests.e2e.corruption.places import TOP, elements

PAGE = 4096
SECTOR = 512
Corruption = Callable[[random.Random, bytes, int], bytes]
# Most bytes of a database are values of keys, so random offsets would rarely hit the other buckets.
_BUCKETS = (*[schema.KEY] * 4, schema.AUTH_USERS, schema.AUTH_ROLES, schema.LEASE, TOP, *schema.BUCKETS)


def flip(rng: random.Random, content: bytes, unit: int) -> bytes:
    """Flip one, two or eight random bits."""
    out = bytearray(content)
    for _ in range(rng.choice([1, 1, 1, 2, 8])):
        out[rng.randrange(len(out))] ^= 1 << rng.randrange(8)
    return bytes(out)


def truncate(rng: random.Random, content: bytes, unit: int) -> bytes:
    """Truncate at a random offset, or at a page or sector boundary."""
    length = rng.randrange(len(content))
    return content[: length // unit * unit if rng.randrange(2) else length]


def swap(rng: random.Random, content: bytes, unit: int) -> bytes:
    """Swap two random pages or sectors."""
    count = len(content) // unit
    if count < 2:
        return flip(rng, content, unit)
    first, second = sorted(rng.sample(range(count), 2))
    a, b = first * unit, second * unit
    return b"".join(
        [content[:a], content[b : b + unit], content[a + unit : b], content[a : a + unit], content[b + unit :]]
    )


def blank(rng: random.Random, content: bytes, unit: int) -> bytes:
    """Fill a random page or sector with zeros."""
    at = rng.randrange(max(len(content) // unit, 1)) * unit
    return content[:at] + bytes(min(unit, len(content) - at)) + content[at + unit :]


def name(rng: random.Random, content: bytes, unit: int) -> bytes:
    """Flip one bit in a database's name of a bucket, a user, a role, a lease, a revision, or another entry."""
    return _flip_entry(rng, content, in_name=True)


def value(rng: random.Random, content: bytes, unit: int) -> bytes:
    """Flip one bit in the value of such an entry. The value of a revision has the client's key, value and lease."""
    return _flip_entry(rng, content, in_name=False)


def _flip_entry(rng: random.Random, content: bytes, in_name: bool) -> bytes:
    """The choice does not depend on where the entries lie, so it is the same in files that two servers have changed."""
    found = elements(content)
    bucket = rng.choice([each for each in _BUCKETS if any(element.bucket == each for element in found)])
    entry = rng.choice([each for each in found if each.bucket == bucket])
    first, end = (entry.key, entry.value) if in_name or entry.value == entry.end else (entry.value, entry.end)
    out = bytearray(content)
    out[first + int(rng.random() * (end - first))] ^= 1 << rng.randrange(8)
    return bytes(out)


CORRUPTIONS: list[Corruption] = [flip, flip, truncate, swap, blank]
IN_ENTRIES: list[Corruption] = [name, value]
