"""Fixtures for tests of simulated members."""

import pytest

from quorate.server.boot.bootstrap import Bootstrap
from quorate.storage.wal import WalOptions


@pytest.fixture
def small_wal_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    """Preallocate 512 kB instead of 64 MB, because recovery from a crash erases or copies a whole WAL segment."""
    monkeypatch.setattr(Bootstrap, "_wal_options", lambda self: WalOptions(self.loop.monotonic_ns, False, 512 << 10))
