"""A reused Residency notices pages that were read meanwhile, without a system call for each."""

import mmap

from quorate.interfaces import File
from quorate.storage.bolt.residency import BLOCK_BYTES, Residency

PAGE = mmap.PAGESIZE


class CountingFile(File):
    def __init__(self):
        self.pages, self.calls = bytearray(BLOCK_BYTES // PAGE), 0

    def cached(self, offset, length):
        self.calls += 1
        return bytes(self.pages[offset // PAGE : (offset + length) // PAGE])


def test_outdated_block_is_checked_again_as_a_whole():
    file = CountingFile()
    residency = Residency(file, reused=True)
    assert not residency.has(0, PAGE)
    file.pages[:20], file.calls = b"\1" * 20, 0
    assert [residency.has(page * PAGE, PAGE) for page in range(21)] == [True] * 20 + [False]
    assert file.calls == 3
