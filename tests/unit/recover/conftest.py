"""Fixtures for the tests of `quorate recover`."""

import pytest

from quorate.ops.offline.recover import install, salvage
from quorate.server.boot.bootstrap import Bootstrap
from quorate.sim.disk import SimDisk
from quorate.storage.wal import WalOptions


@pytest.fixture
def short_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    """Preallocate 32 kB instead of 64 MB, because a recovery copies and scans whole segments."""
    size, write_wal = 32 << 10, salvage.write_wal

    def write_small(disk: SimDisk, directory: str, *rest: object) -> None:
        write_wal(disk, directory, *rest)  # type: ignore[arg-type]
        for name in disk.list_dir(directory):
            file = disk.open(f"{directory}/{name}")
            file.truncate(size)
            file.close()

    monkeypatch.setattr(Bootstrap, "_wal_options", lambda self: WalOptions(self.loop.monotonic_ns, False, size))
    monkeypatch.setattr(install, "SEGMENT_BYTES", size)
    monkeypatch.setattr(salvage, "write_wal", write_small)
