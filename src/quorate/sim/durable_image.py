"""A simulated file's cached and durable contents, which differ until the file is synced.

In a power cut, each 512-byte sector written since the last fsync becomes durable as it was at some moment since then. A
random mode decides whether no writes survive, all of them, a common prefix, or a separate prefix for each sector. A
prefix of the length changes survives.
"""

import mmap
import random
from contextlib import suppress

SECTOR = 512
_ZEROS = bytes(SECTOR)
_LARGE_BYTES = 4 << 20  # beyond this, copies and the host's page faults would take much of a run's time


class FileImage:
    """A file's cache image, its durable image (sparse, by sector), and the unsynced operations."""

    def __init__(self) -> None:
        self.size = 0
        self.filled = 0  # only zeros follow this offset, in pages that the host has not had to allocate
        self.images: list[mmap.mmap] = []  # the newest is last; older ones live on under views and are kept up to date
        self.capacity = 0
        self.durable: dict[int, bytes] = {}
        self.durable_size = 0
        self.unsynced: list[tuple[str, int, bytes]] = []

    def reserve(self, size: int) -> None:
        if size <= self.capacity:
            return
        capacity = max(1 << 16, 1 << (size - 1).bit_length())
        large = size > _LARGE_BYTES
        if large:
            capacity *= 8
        image = mmap.mmap(-1, capacity, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        if large:
            with suppress(AttributeError, OSError):  # only Linux has it
                image.madvise(mmap.MADV_HUGEPAGE)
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
            available = min(end, len(image)) - offset
            if available > 0:
                image[offset : offset + available] = data[:available]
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
        """Apply one operation to the durable image. For a write, apply only the sectors in `keep` (None: all)."""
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
        # Each sector keeps its writes up to some point and none after it. Length changes are file system metadata and
        # become durable in order.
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
        self.reset_cache()

    def reset_cache(self) -> None:
        """Reset the cache to the durable image."""
        self.images = []
        self.capacity = 0
        self.size = 0
        self.filled = 0
        self.reserve(self.durable_size)
        self.size = self.durable_size
        self.filled = min(self.size, (max(self.durable, default=-1) + 1) * SECTOR)
        for sector, data in self.durable.items():
            self.images[-1][sector * SECTOR : (sector + 1) * SECTOR] = data
