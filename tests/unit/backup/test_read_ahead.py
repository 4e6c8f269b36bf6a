"""Tests of how `Archive.segments` reads ahead."""

from pathlib import Path

import pytest

from quorate.ops.backup import archive
from quorate.ops.backup.host import Host
from quorate.ops.backup.objects import Segment
from quorate.ops.backup.store import open_store


def missing_segments(count: int, size: int) -> list[Segment]:
    return [Segment(number, 0, number, 0, f"h/{number}", "", size) for number in range(count)]


@pytest.mark.parametrize(("size", "limit"), [(100, 512), (64 << 10, 64), (1 << 30, 4)])
def test_read_ahead_keeps_the_order_and_is_bounded_by_bytes(tmp_path: Path, size: int, limit: int) -> None:
    segments, ahead = missing_segments(800, size), []
    source = iter(segments)
    for number, (segment, content) in enumerate(archive.Archive(open_store(str(tmp_path))).segments(source)):
        assert (segment, str(content)) == (segments[number], f"object h/{number} is missing")
        ahead.append(len(segments) - source.__length_hint__() - number)
    assert (len(ahead), ahead[0], max(ahead)) == (len(segments), min(8, limit), limit)


def test_two_segments_need_no_threads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(Host, "executor")
    assert len(list(archive.Archive(open_store(str(tmp_path))).segments(missing_segments(2, 1)))) == 2
