"""The agent's temporary files are written back and freed in parts, with pauses between."""

import os
import random

import pytest

from quorate.ops.backup.agent import paced_scratch
from quorate.ops.backup.agent.paced_scratch import PacedScratch
from quorate.ops.backup.host import Host

MIB = 1 << 20


class SlowHost(Host):
    """Each reading of the clock takes 3 ms. A sleep takes no real time, and records the size of `file`."""

    def __init__(self):
        self.now_ns, self.file, self.sizes = 0, None, []

    def monotonic_ns(self):
        self.now_ns += 3_000_000
        return self.now_ns

    def sleep(self, seconds):
        self.now_ns += round(seconds * 1e9)
        self.sizes.append(os.fstat(self.file.fileno()).st_size // MIB)


@pytest.fixture
def scratch(tmp_path):
    made = PacedScratch(str(tmp_path), SlowHost())
    made.share = 0.25
    return made


@pytest.mark.parametrize("share", [0.25, 1])
def test_file_keeps_its_content_and_is_written_back_at_any_share(scratch, share, monkeypatch):
    host, written_back, scratch.share = scratch._host, [], share
    monkeypatch.setattr(paced_scratch, "write_behind", lambda fd: written_back.append(os.fstat(fd).st_size // MIB))
    chunks = [random.Random(number).randbytes(MIB // 2) for number in range(6)]
    with scratch.file() as host.file:
        host.file.writelines(chunks)
        host.file.seek(0)
        assert host.file.read() == b"".join(chunks)
    assert written_back == [1, 2, 3]
    assert scratch.paused_s == pytest.approx((1 - share) * host.now_ns / 1e9, rel=0.1)


def test_file_is_freed_in_steps(scratch):
    host = scratch._host
    with scratch.file() as host.file:
        host.file.truncate(13 * MIB)
    assert (host.sizes, host.file.closed) == ([9, 5, 1], True)


def test_file_is_not_truncated_after_an_error_because_a_thread_may_have_mapped_it(scratch):
    file = scratch.file()
    file.truncate(13 * MIB)
    with open(os.dup(file.fileno()), "rb") as other:
        with pytest.raises(KeyError), file:
            raise KeyError
        assert (os.fstat(other.fileno()).st_size, file.closed) == (13 * MIB, True)
