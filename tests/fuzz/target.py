"""A fuzz target: a check that accepts arbitrary bytes, and the seed inputs for mutation."""

from collections.abc import Callable
from typing import Final

REGISTRY: Final[dict[str, Target]] = {}


class Target:
    """A fuzz target. `check(data)` raises an exception if the target's invariant does not hold for the input."""

    def __init__(self, name: str, check: Callable[[bytes], None], seeds: Callable[[], list[bytes]]) -> None:
        self.name = name
        self.check = check
        self.seeds = seeds


def target(seeds: Callable[[], list[bytes]]) -> Callable[[Callable[[bytes], None]], Callable[[bytes], None]]:
    """Register the decorated function as a fuzz target. The function's docstring must state the invariant it checks."""

    def register(check: Callable[[bytes], None]) -> Callable[[bytes], None]:
        assert check.__doc__, check.__name__
        name = check.__name__
        REGISTRY[name] = Target(name, check, seeds)
        return check

    return register


class InputReader:
    """Reads numbers and byte strings from a fuzz input. It never fails, so every mutated input is usable."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0

    def __bool__(self) -> bool:
        return self.at < len(self.data)

    def byte(self) -> int:
        """Return the next byte, or 0 after the end of the input."""
        at = self.at
        self.at += 1
        return self.data[at] if at < len(self.data) else 0

    def number(self, width: int) -> int:
        """Return the next `width` bytes as a big-endian number."""
        return int.from_bytes(self.take(width), "big")

    def take(self, size: int) -> bytes:
        """Return the next `size` bytes, or fewer at the end of the input."""
        chunk = self.data[self.at : self.at + size]
        self.at += size
        return chunk

    def length_prefixed(self) -> bytes:
        """Return the next byte string, which has a two-byte length prefix."""
        return self.take(self.number(2))

    def rest(self) -> bytes:
        """Return the rest of the input."""
        return self.take(len(self.data))


def length_prefixed(data: bytes) -> bytes:
    """Add the length prefix that `InputReader.length_prefixed` expects."""
    return len(data).to_bytes(2, "big") + data


def split_chunks(data: bytes, step: int) -> list[bytes]:
    """Split the data into chunks of `step` bytes."""
    return [data[at : at + step] for at in range(0, len(data), step)]
