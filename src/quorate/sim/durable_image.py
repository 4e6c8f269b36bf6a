"""What a disk holds of a file, and what the machine shows of it: the two differ until it is synced.

A power cut brings every sector of 512 bytes that was written since the last sync to the platter as it was at some
moment of that time, each at its own (or all at the same, or none, or all writes: the mode is drawn too); of the changes
of length a prefix.
"""

from __future__ import annotations

import mmap
import random

SECTOR = 512
_ZEROS = bytes(SECTOR)


class FileImage:
    """A file's content: cache image, platter image (sparse, by sector), and the operations between the two."""

    def __init__(self) -> None:
        self.size = 0
        self.filled = 0  # behind this there are only zeros, in pages that the machine never had to provide
        self.images: list[mmap.mmap] = []  # the newest is last; older ones live on under views and are kept up to date
        self.capacity = 0
        self.durable: dict[int, bytes] = {}
        self.durable_size = 0
        self.unsynced: list[tuple[str, int, bytes]] = []

    def reserve(self, size: int) -> None:
        if size <= self.capacity:
            return
        capacity = max(1 << 16, 1 << (size - 1).bit_length())
        image = mmap.mmap(-1, capacity, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        if self.images:
            old = self.images[-1]
            image[: self.filled] = old[: self.filled]
        alive = []
        for old in self.images:
            try:
                old.close()
            except BufferError:
                alive.append(old)
        self.images = [*alive, image]
        self.capacity = capacity

    def put(self, data: bytes, offset: int) -> None:
        end = offset + len(data)
        self.reserve(end)
        for image in self.images:
            room = min(end, len(image)) - offset
            if room > 0:
                image[offset : offset + room] = data[:room]
        self.size = max(self.size, end)
        self.filled = max(self.filled, end)

    def resize(self, size: int) -> None:
        self.reserve(size)
        if size < self.filled:
            for image in self.images:
                stop = min(self.filled, len(image))
                if stop > size:
                    image[size:stop] = bytes(stop - size)
            self.filled = size
        self.size = size

    def read(self, length: int, offset: int) -> bytes:
        if offset >= self.size or length <= 0:
            return b""
        return self.images[-1][offset : min(offset + length, self.size)]

    def flush(self) -> None:
        for operation in self.unsynced:
            self.persist(operation, None)
        self.unsynced = []

    def persist(self, operation: tuple[str, int, bytes], keep: set[int] | None) -> None:
        """Apply one operation to the platter; of a write only the sectors in `keep` (None: all)."""
        kind, offset, data = operation
        if kind == "write":
            end = offset + len(data)
            for sector in range(offset // SECTOR, (end + SECTOR - 1) // SECTOR):
                if keep is not None and sector not in keep:
                    continue
                low, high = max(offset, sector * SECTOR), min(end, (sector + 1) * SECTOR)
                new = data[low - offset : high - offset]
                if high - low < SECTOR:
                    old = self.durable.get(sector, _ZEROS)
                    start = low - sector * SECTOR
                    new = old[:start] + new + old[start + high - low :]
                self.durable[sector] = new
                self.durable_size = max(self.durable_size, high)
        elif kind == "resize":
            if offset < self.durable_size:
                for sector in [s for s in self.durable if (s + 1) * SECTOR > offset]:
                    left = max(0, offset - sector * SECTOR)
                    if left:
                        self.durable[sector] = self.durable[sector][:left] + bytes(SECTOR - left)
                    else:
                        del self.durable[sector]
            self.durable_size = offset
        else:
            self.durable_size = max(self.durable_size, offset)

    def power_cut(self, rng: random.Random) -> None:
        # A sector goes to the platter as it was at some moment: it has all writes up to a number, and none after it.
        # Changes of length are a file system's own, and go in order.
        count = len(self.unsynced)
        mode = rng.choice(("none", "all", "prefix", "subset", "subset"))
        common = {"none": 0, "all": count}.get(mode, rng.randrange(count + 1))
        until: dict[int, int] = {}
        for number, operation in enumerate(self.unsynced):
            kind, offset, data = operation
            if kind != "write" or mode != "subset":
                if number < common:
                    self.persist(operation, None)
                continue
            keep = set()
            for sector in range(offset // SECTOR, (offset + len(data) + SECTOR - 1) // SECTOR):
                if sector not in until:
                    until[sector] = rng.choice((0, count, rng.randrange(count + 1)))
                if number < until[sector]:
                    keep.add(sector)
            self.persist(operation, keep)
        self.unsynced = []
        self.show_platter()

    def show_platter(self) -> None:
        """Let the cache show what the platter holds, and nothing else."""
        self.images = []
        self.capacity = 0
        self.size = 0
        self.filled = 0
        self.reserve(self.durable_size)
        self.size = self.filled = self.durable_size
        for sector, data in self.durable.items():
            self.images[-1][sector * SECTOR : (sector + 1) * SECTOR] = data
