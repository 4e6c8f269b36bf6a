"""A sorted set of keys with rank queries, used by the key index.

Keys are stored in chunks, which are sorted lists of at most 1,024 keys. A Fenwick tree holds the chunk sizes:

    firsts   [  b"a"        |  b"k"        |  b"t"     ]     the lower bound of each chunk, for bisection
    chunks   [ [a b c ... ] | [k l m ... ] | [t u ...] ]
    sizes    Fenwick tree over the lengths

Adding, removing and ranking a key cost O(log n). Counting a range is the difference of two ranks. Reading a page of k
keys costs O(log n + k), wherever it starts.

Invariants: no chunk is empty unless it is the only one; firsts[i] <= every key of chunk i, and > every key of chunk
i - 1; the keys are distinct. `firsts[0]` is b"" so that every key has a chunk.

This replaces sortedcontainers' SortedList, because a page is a slice here but an iterator there. Measured with a
million keys, compiled, against SortedList: a page of 500 keys takes 6 us against 43; adding and ranking a new key 3.1
us against 4.3 (mostly cache misses in both); loading sorted keys 32 ns per key against 102.
"""

from bisect import bisect_left, bisect_right, insort

from quorate.mvcc.untracked import untracked
from quorate.sched.thresholds import thresholds


def chunks_of(keys: list[bytes]) -> list[list[bytes]]:
    """Split keys into chunks that are three quarters full."""
    size = (3 * thresholds().index_chunk_keys + 3) // 4
    return [untracked(keys[low : low + size]) for low in range(0, len(keys), size)]


class SortedKeys:
    """A sorted set of distinct byte strings. An `end` of b"" means: up to the last key."""

    def __init__(self) -> None:
        self.length = 0
        self._chunks: list[list[bytes]] = [[]]  # all but one are hidden from the garbage collector
        self._firsts: list[bytes] = [b""]
        # Emptied when the chunks change, and built for the next rank. Building it for each split took up to 20 ms per
        # transaction at 4 million keys.
        self._sizes: list[int] = []

    def load(self, keys: list[bytes]) -> None:
        """Replace the content by sorted, distinct keys: O(n), without comparisons."""
        self.take(chunks_of(keys))

    def take(self, chunks: list[list[bytes]]) -> None:
        """Replace the content with sorted, distinct keys in chunks from `chunks_of`."""
        self.length = sum(map(len, chunks))
        self._chunks = chunks or [[]]
        self._firsts = [chunk[0] for chunk in chunks[1:]]
        self._firsts.insert(0, b"")
        self._sizes = []

    def shrink(self, limit: int) -> bool:
        """Free about `limit` keys of a discarded set. Return False when none are left."""
        while limit > 0 and self._chunks:
            limit -= len(self._chunks.pop())
        return bool(self._chunks)

    def add(self, key: bytes) -> None:
        """Add a key that is not in the set."""
        at = bisect_right(self._firsts, key) - 1
        chunk = self._chunks[at]
        if not chunk or key > chunk[-1]:
            chunk.append(key)
        else:
            insort(chunk, key)
        self.length += 1
        if len(chunk) > thresholds().index_chunk_keys:
            self._split(at, chunk)
        else:
            self._resize(at, 1)

    def remove(self, key: bytes) -> None:
        """Remove a key that is in the set."""
        at = bisect_right(self._firsts, key) - 1
        chunk = self._chunks[at]
        place = bisect_left(chunk, key)
        assert chunk[place] == key, key
        del chunk[place]
        self.length -= 1
        if not chunk and len(self._chunks) > 1:
            del self._chunks[at]
            del self._firsts[at]
            self._firsts[0] = b""
            self._sizes = []
        else:
            self._resize(at, -1)

    def add_all(self, keys: list[bytes]) -> None:
        """Add many ascending keys that are not in the set: O(n) for those and the chunks that they fall into."""
        place = 0
        while place < len(keys):
            at, end = self._share(keys, place)
            chunk = self._chunks[at] + keys[place:end]
            chunk.sort()  # two runs: a merge
            parts = chunks_of(chunk) if len(chunk) > thresholds().index_chunk_keys else [untracked(chunk)]
            self._chunks[at : at + 1] = parts
            self._firsts[at + 1 : at + 1] = [part[0] for part in parts[1:]]
            place = end
        self.length += len(keys)
        self._sizes = []

    def remove_all(self, keys: list[bytes]) -> None:
        """Remove many ascending keys that are in the set: O(n) for those and the chunks that they are in."""
        place = 0
        while place < len(keys):
            at, end = self._share(keys, place)
            chunk = self._chunks[at]
            if end - place == len(chunk):
                self._chunks[at] = []
            else:
                gone = set(keys[place:end])
                self._chunks[at] = untracked([key for key in chunk if key not in gone])
            place = end
        kept = [at for at, chunk in enumerate(self._chunks) if chunk]
        self._firsts = [self._firsts[at] for at in kept] or [b""]
        self._chunks = [self._chunks[at] for at in kept] or [[]]
        self._firsts[0] = b""
        self.length -= len(keys)
        self._sizes = []

    def _share(self, keys: list[bytes], place: int) -> tuple[int, int]:
        """Return the chunk for `keys[place]`, and the end of the run of keys that belong to the same chunk."""
        at = bisect_right(self._firsts, keys[place]) - 1
        if at + 1 == len(self._firsts):
            return at, len(keys)
        return at, bisect_left(keys, self._firsts[at + 1], place)

    def rank(self, key: bytes) -> int:
        """Return how many keys are smaller than `key`."""
        at = bisect_right(self._firsts, key) - 1
        result = bisect_left(self._chunks[at], key)
        sizes = self._sizes or self._build_sizes()
        while at > 0:
            result += sizes[at]
            at &= at - 1
        return result

    def count(self, start: bytes, end: bytes) -> int:
        """Return how many keys are in [start, end)."""
        if not end:
            return self.length - self.rank(start)
        if end <= start:
            return 0
        return self.rank(end) - self.rank(start)

    def page(self, start: bytes, end: bytes, limit: int) -> list[bytes]:
        """Return the first `limit` keys of [start, end), ascending; all of them when `limit` is 0 or less."""
        if end and end <= start:
            return []
        at = bisect_right(self._firsts, start) - 1
        chunk = self._chunks[at]
        low = bisect_left(chunk, start)
        keys: list[bytes] = []
        while True:
            last = bool(end) and bool(chunk) and chunk[-1] >= end
            high = bisect_left(chunk, end, low) if last else len(chunk)
            if limit > 0 and len(keys) + high - low >= limit:
                keys += chunk[low : low + limit - len(keys)]
                return keys
            keys += chunk[low:high]
            at += 1
            if last or at == len(self._chunks):
                return keys
            chunk = self._chunks[at]
            low = 0

    def _split(self, at: int, chunk: list[bytes]) -> None:
        # A chunk that overflowed at its end is probably being filled in ascending order: leave the first part full.
        half = len(chunk) - 1 if at + 1 == len(self._chunks) else len(chunk) // 2
        upper = untracked(chunk[half:])
        del chunk[half:]
        self._chunks.insert(at + 1, upper)
        self._firsts.insert(at + 1, upper[0])
        self._sizes = []

    def _resize(self, at: int, delta: int) -> None:
        sizes = self._sizes
        at += 1
        while at < len(sizes):
            sizes[at] += delta
            at += at & -at

    def _build_sizes(self) -> list[int]:
        sizes = [0]
        sizes += [len(chunk) for chunk in self._chunks]
        for at in range(1, len(sizes)):
            parent = at + (at & -at)
            if parent < len(sizes):
                sizes[parent] += sizes[at]
        self._sizes = sizes
        return sizes
