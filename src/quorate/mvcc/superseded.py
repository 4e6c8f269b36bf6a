"""A bitmap of the revisions that a compaction may have to delete: tombstones, and puts that are no longer current.

A compaction reads every stored revision, and most of them are usually current. With this bitmap it need not parse
those or look up their keys, which took 40% of its time.

There is one bit per main revision, so all changes of a transaction share a bit. Bits are never cleared. Instead, each
block counts its revisions that are still stored, and is dropped with the last one. The bitmap therefore has false
positives, but no false negatives.
"""

from typing import Final

from mypy_extensions import mypyc_attr

BLOCK_REVISIONS: Final = 1024


@mypyc_attr(acyclic=True)
class _Block:
    def __init__(self) -> None:
        self.bits = bytearray(BLOCK_REVISIONS // 8)
        self.count = 0


class Superseded:
    """Each revision is added once when it is superseded, and removed once when it is deleted from the backend."""

    def __init__(self) -> None:
        self._blocks: dict[int, _Block] = {}

    def add(self, main: int) -> None:
        block = self._blocks.get(main // BLOCK_REVISIONS)
        if block is None:
            block = self._blocks[main // BLOCK_REVISIONS] = _Block()
        block.bits[main % BLOCK_REVISIONS >> 3] |= 1 << (main & 7)
        block.count += 1

    def remove(self, main: int) -> None:
        block = self._blocks[main // BLOCK_REVISIONS]
        block.count -= 1
        if block.count == 0:
            del self._blocks[main // BLOCK_REVISIONS]

    def may_contain(self, main: int) -> bool:
        """Return False if every stored change with this main revision is the current put of its key."""
        block = self._blocks.get(main // BLOCK_REVISIONS)
        return block is not None and block.bits[main % BLOCK_REVISIONS >> 3] >> (main & 7) & 1 == 1

    def __len__(self) -> int:
        return sum([block.count for block in self._blocks.values()])
