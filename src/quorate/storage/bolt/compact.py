"""Copies a database state into a new file without free pages, for defragmentation.

The copy reads only a pinned state, so it can run in steps or in the storage thread while commits continue. It has the
same buckets, pairs and sequences, with leaf pages filled to 90%. Its transaction IDs are 2 and 3, because 0 and 1
mark a file that was never used. It is durable when `finish` returns; the caller then renames and opens it. Pages are
written bottom-up as they fill, so memory use is limited to a few megabytes plus one leaf page of the source.

    copy = DenseCopy(read_tx, disk, path)
    while copy.step(1000): ...
    copy.finish()

The copy lacks whatever is committed after the pinned state. The caller must transfer those changes.
"""

from typing import Final

from quorate.interfaces import LOCK_FLOCK, Disk, File
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.edit import Editor, Node, complete, inline_page
from quorate.storage.bolt.freelist import Freelist
from quorate.storage.bolt.page import BUCKET, BUCKET_FLAG, NO_FREELIST, Meta, Pages
from quorate.storage.bolt.tree import NO_PAGE, Scan, Tree, open_bucket
from quorate.storage.bolt.tx import ReadTx, write_images

COMPACT_FILL: Final = 0.9

_KEEP: Final = 5  # entries held back for the next page, so that it is not too small


class _Loader:
    """Builds one bucket from ascending entries. `levels[0]` buffers leaf entries, the other levels branch entries."""

    def __init__(self, editor: Editor) -> None:
        self.editor = editor
        self.levels: list[Node] = [Node(True)]
        self.gathered = 0

    def add(self, keys: list[bytes], values: list[bytes]) -> None:
        leaf = self.levels[0]
        if leaf.flags:
            leaf.flags += [0] * len(keys)
        leaf.keys += keys
        leaf.values += values
        self._gather(sum(map(len, keys)) + sum(map(len, values)))

    def add_bucket(self, name: bytes, value: bytes) -> None:
        """Add a nested bucket as the next entry."""
        leaf = self.levels[0]
        leaf.flags = (leaf.flags or [0] * len(leaf.keys)) + [BUCKET_FLAG]
        leaf.keys.append(name)
        leaf.values.append(value)
        self._gather(len(name) + len(value))

    def _gather(self, size: int) -> None:
        self.gathered += size
        if self.gathered > thresholds().copy_leaf_bytes:
            self.gathered = 0
            self._write_full(0)

    def _write_full(self, level: int) -> None:
        """Write the full pages of a level, and of the levels above that have buffered enough."""
        node = self.levels[level]
        if level + 1 == len(self.levels):
            self.levels.append(Node(False))
        above = self.levels[level + 1]
        written, end = 0, self.editor.cut_page(node, COMPACT_FILL, above, 0, _KEEP)
        while end > written:
            written, end = end, self.editor.cut_page(node, COMPACT_FILL, above, end, _KEEP)
        del node.keys[:written], node.values[:written], node.flags[:written], node.children[:written]
        if len(above.keys) > thresholds().copy_branch_entries:
            self._write_full(level + 1)

    def finish(self, sequence: int) -> bytes:
        """Return the bucket's value for its parent."""
        leaf = self.levels[0]
        if len(self.levels) == 1 and not leaf.flags and not leaf.is_larger(self.editor.page_size // 4):
            return BUCKET.pack(NO_PAGE, sequence) + inline_page(leaf)
        return BUCKET.pack(self.finish_root(), sequence)

    def finish_root(self) -> int:
        """Write what is left and return the root page."""
        for level in range(len(self.levels) - 1):
            if self.levels[level].keys:
                complete(self.editor.cut(self.levels[level], COMPACT_FILL, self.levels[level + 1]))
        return complete(self.editor.plant(self.levels[-1], COMPACT_FILL))


class DenseWriter:
    """Builds a new file from ascending buckets and pairs, for a restore. It has the page size of `pages`.

    The methods return the pages that are finished. In order, these are the file from its third page on.
    """

    def __init__(self, pages: Pages) -> None:
        self._editor = Editor(pages, Freelist(bytearray(2)), 1, False)
        self._root = _Loader(self._editor)
        self._bucket = _Loader(self._editor)

    def add(self, keys: list[bytes], values: list[bytes]) -> bytes:
        """Add pairs to the current bucket."""
        self._bucket.add(keys, values)
        return self._take()

    def end_bucket(self, name: bytes) -> bytes:
        """Name the current bucket, and begin the next."""
        self._root.add_bucket(name, self._bucket.finish(0))
        self._bucket = _Loader(self._editor)
        return self._take()

    def finish(self) -> tuple[bytes, bytes]:
        """Return the last pages, and the two meta pages that begin the file."""
        root = self._root.finish_root()
        meta = Meta(self._editor.page_size, root, 0, NO_FREELIST, len(self._editor.freelist.state), 3)
        return self._take(), meta.page(0, 3) + meta.page(1, 2)

    def _take(self) -> bytes:
        data = b"".join([part for image in self._editor.images for part in image.parts])
        self._editor.images.clear()
        self._editor.taken.clear()
        return data


class _Frame:
    """A bucket that is being copied, with its position and destination."""

    def __init__(self, name: bytes, tree: Tree, loader: _Loader) -> None:
        self.name = name
        self.tree = tree
        self.scan = Scan(tree, b"", None)
        self.scan.checks_layout = tree.root != NO_PAGE  # or the copy would give valid checksums to a wrong size
        self.loader = loader
        self.at = 0  # the next entry of the scan's leaf


class DenseCopy:
    """A copy in progress. After an error the caller must call `abort` and remove the file."""

    def __init__(self, source: ReadTx, disk: Disk, path: str) -> None:
        source.check_top_level()  # the copy would lack the pages of such a bucket
        self._editor = Editor(source.pages, Freelist(bytearray(2)), 1, False)
        self._root = 0
        self._frames = [_Frame(b"", source.root, _Loader(self._editor))]
        self._sequence = source.root.sequence
        self._file: File = disk.open(path, create=True, mode=0o600)
        self._file.lock(LOCK_FLOCK, False)
        self._file.truncate(0)

    def size(self) -> int:
        """Return the bytes of the pages so far."""
        return len(self._editor.freelist.state) * self._editor.page_size

    def position(self, bucket: bytes) -> bytes:
        """Return about where a bucket is being read; b"" if another one is."""
        frame = self._frames[-1]
        return frame.scan.keys[-1] if frame.name == bucket and frame.scan.keys else b""

    def step(self, entries: int) -> bool:
        """Copy about `entries` more entries, or fewer that fill `db_part_bytes`. Return True if there are more."""
        stop = self.size() + thresholds().db_part_bytes
        while self._frames and entries > 0 and self.size() < stop:
            frame = self._frames[-1]
            scan = frame.scan
            if frame.at == len(scan.keys):
                frame.at = 0
                if not scan.next_leaf():
                    self._leave(frame)
            elif not scan.flags:
                frame.loader.add(scan.keys, scan.values)
                frame.at = len(scan.keys)
                entries -= frame.at
            else:
                self._copy_entry(frame)
                entries -= 1
        self._flush()
        return bool(self._frames)

    def finish(self) -> None:
        """Make the copy durable and close it. `step` must have returned False."""
        assert not self._frames, "the copy is not complete"
        self._file.sync()
        size = self._editor.page_size
        high_water = len(self._editor.freelist.state)
        meta = Meta(size, self._root, self._sequence, NO_FREELIST, high_water, 3)
        self._file.write_at(meta.page(0, 2) + meta.page(1, 3), 0)
        self._file.sync()
        self._file.close()

    def abort(self) -> None:
        """Close the unfinished file."""
        self._frames.clear()
        self._file.close()

    def _copy_entry(self, frame: _Frame) -> None:
        """Copy one entry of a leaf page that contains buckets. If the entry is a bucket, it is copied next."""
        scan = frame.scan
        at = frame.at
        frame.at += 1
        if scan.flags[at] & BUCKET_FLAG:
            tree = open_bucket(frame.tree.pages, scan.values[at], scan.base)
            self._frames.append(_Frame(scan.keys[at], tree, _Loader(self._editor)))
        else:
            frame.loader.add([scan.keys[at]], [scan.values[at]])

    def _leave(self, frame: _Frame) -> None:
        self._frames.pop()
        if self._frames:
            self._frames[-1].loader.add_bucket(frame.name, frame.loader.finish(frame.tree.sequence))
        else:
            self._root = frame.loader.finish_root()

    def _flush(self) -> None:
        write_images(self._file, self._editor.images, self._editor.page_size)
        self._editor.images.clear()
        self._editor.taken.clear()
