"""A saved snapshot is durable under its final name."""

import errno
import hashlib
import os
from contextlib import nullcontext
from pathlib import Path

import pytest

from quorate.client.snapshot import SnapshotFile


@pytest.mark.parametrize("failure", [0, errno.EINVAL, errno.EACCES, errno.EIO])
def test_directory_is_fsynced_after_the_rename_if_it_can_be(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, failure: int
) -> None:
    seen = []

    def fsync(descriptor: int) -> None:
        if os.path.samestat(os.fstat(descriptor), tmp_path.stat()):
            seen.append([each.name for each in tmp_path.iterdir()])
            if failure:
                raise OSError(failure, os.strerror(failure))

    monkeypatch.setattr("quorate.base.fsync.full_sync", fsync)
    monkeypatch.chdir(tmp_path)
    file = SnapshotFile("db")
    file.write(bytes(512) + hashlib.sha256(bytes(512)).digest())
    with pytest.raises(OSError, match="Input/output") if failure == errno.EIO else nullcontext():
        file.finish()
    assert seen == [["db"]]
