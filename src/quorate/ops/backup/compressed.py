"""Read snapshot files that are compressed with gzip, zstd or zip.

The database reader maps its file, so the snapshot is first decompressed into a temporary file. That file has no name:
the operating system removes it when the process exits, even after SIGKILL.
"""

import gzip
import io
import os
import shutil
import tempfile
import zipfile
import zlib
from typing import IO, Final
lazy from compression import zstd

from quorate.errors import CorruptError, reason_of
from quorate.interfaces import File
from quorate.ops.offline.files import COPY_BYTES, BackupError
from quorate.runtime.disk import OsDisk, OsFile

_GZIP: Final = b"\x1f\x8b"
_ZSTD: Final = (b"\x28\xb5\x2f\xfd", b"\x50\x2a\x4d\x18")  # pzstd begins with a skippable frame
_ZIP: Final = b"PK\x03\x04"
_BOLT_MAGIC: Final = b"\xed\xda\x0c\xed"  # after the 16 bytes of the first page's header
_UNSUPPORTED: Final = (
    ("a tar archive", 257, b"ustar"), ("a zip archive", 0, _ZIP), ("xz data", 0, b"\xfd7zXZ\0"),
    ("bzip2 data", 0, b"BZh"), ("gzip data", 0, _GZIP), ("zstd data", 0, _ZSTD[0]),
)  # fmt: skip


class SnapshotDisk(OsDisk):
    """The file system, in which the snapshot file at one path reads as its decompressed content."""

    def __init__(self, snapshot: str, lock_timeout_s: float) -> None:
        super().__init__(lock_timeout_s)
        self._snapshot = snapshot
        self._decompressed: IO[bytes] | None = None

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        """Open a file. For the snapshot, also raises CorruptError and BackupError."""
        if path == self._snapshot and read_only and os.path.isfile(path):
            self._decompressed = self._decompressed or _decompress(path)
            if self._decompressed is not None:
                return OsFile(path, os.dup(self._decompressed.fileno()))
        return super().open(path, create, read_only, mode)


def _decompress(path: str) -> IO[bytes] | None:
    """Return a temporary file with the decompressed content, or None if the file is not compressed."""
    with open(path, "rb") as source:
        head = os.pread(source.fileno(), 4, 0)
        reader: io.BufferedIOBase | IO[bytes]
        corrupt: tuple[type[Exception], ...]
        if head.startswith(_GZIP):
            kind, reader, corrupt = "gzip", gzip.GzipFile(fileobj=source), (gzip.BadGzipFile, zlib.error)
        elif head.startswith(_ZSTD):
            window = zstd.DecompressionParameter.window_log_max  # raised for `zstd --long`
            options: dict[int, int] = {window: window.bounds()[1]}
            kind, reader, corrupt = "zstd", zstd.ZstdFile(source, options=options), (zstd.ZstdError,)
        elif head == _ZIP:
            kind, reader, corrupt = "zip", _open_in_zip(path, source), (zipfile.BadZipFile, zlib.error)
        else:
            _refuse_archive(path, source)
            return None
        try:
            target = tempfile.TemporaryFile()  # noqa: SIM115
            shutil.copyfileobj(reader, target, COPY_BYTES)
            target.flush()
        except EOFError:
            raise CorruptError(path, source.tell(), f"the {kind}-compressed file is truncated") from None
        except corrupt as error:
            raise CorruptError(path, source.tell(), f"the {kind}-compressed file is corrupt: {error}") from None
        except OSError as error:
            raise BackupError(
                f"failed to decompress {path} into a temporary file: {reason_of(error)}; "
                "set TMPDIR to a writable directory with enough space for the decompressed snapshot"
            ) from None
    _refuse_archive(path, target)
    return target


def _open_in_zip(path: str, source: IO[bytes]) -> IO[bytes]:
    """Open the only database in a zip archive. Other files, such as RKE's cluster state, are ignored."""
    try:
        archive, found = zipfile.ZipFile(source), []
        for entry in archive.infolist():
            with archive.open(entry) as file:
                if file.read(20)[16:] == _BOLT_MAGIC:
                    found.append(entry)
    except zipfile.BadZipFile, zlib.error, EOFError, ValueError:
        raise CorruptError(path, source.tell(), "the zip-compressed file is truncated or corrupt") from None
    except RuntimeError:
        raise BackupError(
            f"{path} has a password or an unsupported compression method; extract the snapshot file from it first"
        ) from None
    if len(found) != 1:
        raise BackupError(f"{path} contains {len(found) or 'no'} etcd databases; extract the file to use from it first")
    return archive.open(found[0])


def _refuse_archive(path: str, file: IO[bytes]) -> None:
    """Name a format that is not read here, so that a good backup is not reported as corrupt."""
    for name, offset, magic in _UNSUPPORTED:
        if os.pread(file.fileno(), len(magic), offset) == magic:
            raise BackupError(f"{path} contains {name}; extract the snapshot file from it first")
