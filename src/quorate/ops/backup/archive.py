"""Reads snapshots and segments: downloads them, checks their checksums, and decrypts and decompresses them."""

from __future__ import annotations

import hashlib
import json
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import IO

from quorate.base.snapshot_file import DIGEST_BYTES
from quorate.ops.backup import codec
from quorate.ops.backup.errors import ArchiveError, DamagedError, IdentityError, StoreError
from quorate.ops.backup.frames import HEADER, Frame, read_frames
from quorate.ops.backup.objects import ENCRYPTED, Segment, Snapshot, checksum_of
from quorate.ops.backup.records import check_format
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.store import CHUNK_BYTES, Store

READERS = 8
Progress = Callable[[str, int, int], None]
"""Called with the name of a stage, the bytes that are done, and the stage's total."""


def no_progress(_stage: str, _done: int, _total: int) -> None:
    """Show nothing."""


@dataclass(frozen=True)
class SegmentContent:
    """A segment that was read. `previous` and `snapshot` name the newest objects that its writer knew of."""

    previous: str
    snapshot: str
    unobserved_us: list[int]  # the start and end of a period in which no agent was watching, or empty
    frames: list[Frame]


class Archive:
    """An archive, and the secret keys to read it with. Methods raise ArchiveError, or OSError for temporary files."""

    def __init__(
        self,
        store: Store,
        identities: Sequence[str] = (),
        scratch: Scratch | None = None,
        progress: Progress = no_progress,
    ) -> None:
        self.store = store
        self.identities = identities
        self.scratch = scratch or Scratch()
        self.progress = progress

    def download(self, item: Snapshot | Segment, write: Callable[[bytes], object]) -> None:
        """Pass the stored bytes of an object to `write`, and then compare their checksum."""
        digest, done = hashlib.sha256(), 0
        for chunk in self.store.read(item.name):
            digest.update(chunk)
            write(chunk)
            done += len(chunk)
            if isinstance(item, Snapshot):
                self.progress("Downloading the snapshot", done, item.size)
        if not digest.hexdigest().startswith(checksum_of(item.name)):
            if done < item.size:  # an object that is truncated in the store is also listed with the smaller size
                where = f"{item.name} in {self.store.url}"
                raise StoreError(f"failed to read {where}: the response was cut off at {done} of {item.size} bytes")
            raise DamagedError(item.name, "is corrupt: SHA-256 checksum mismatch")

    def fetch(self, item: Snapshot | Segment) -> IO[bytes]:
        """Return a temporary file with the zstd data of an object."""
        encrypted = item.name.endswith(ENCRYPTED)
        if encrypted and not self.identities:
            raise ArchiveError(f"the archive {self.store.url} is encrypted; pass the secret key with --identity FILE")
        with ExitStack() as on_failure, ExitStack() as always:
            result = on_failure.enter_context(self.scratch.buffer())
            stored = always.enter_context(self.scratch.buffer()) if encrypted else result
            self.download(item, stored.write)
            stored.seek(0)
            if encrypted and not codec.decrypt(stored, result, self.identities):
                raise IdentityError(
                    f"wrong identity: it cannot decrypt {item.name}; "
                    "`quorate backup list` shows the public keys that the archive is encrypted to"
                )
            result.seek(0)
            on_failure.pop_all()
            return result

    def snapshot(self, snapshot: Snapshot) -> IO[bytes]:
        """Return a temporary file with an ordinary etcd snapshot, whose own checksum was checked."""
        with ExitStack() as on_failure, self.fetch(snapshot) as packed, _unpacking(snapshot, packed) as source:
            result = on_failure.enter_context(self.scratch.file())
            digest, tail = hashlib.sha256(), b""
            while chunk := source.read(CHUNK_BYTES):
                result.write(chunk)
                data = tail + chunk
                digest.update(memoryview(data)[:-DIGEST_BYTES])
                tail = data[-DIGEST_BYTES:]
                self.progress("Unpacking the snapshot", packed.tell(), snapshot.size)
            if digest.digest() != tail:
                raise ValueError("the database does not match its checksum")
            result.flush()
            on_failure.pop_all()
            return result

    def segments(self, segments: Iterable[Segment]) -> Iterator[tuple[Segment, SegmentContent | DamagedError]]:
        """Read segments in order, and download a few ahead."""
        ahead: deque[tuple[Segment, Future[IO[bytes]]]] = deque()
        rest = iter(segments)
        pool = ThreadPoolExecutor(READERS)
        try:
            while True:
                while len(ahead) < READERS and (following := next(rest, None)) is not None:
                    ahead.append((following, pool.submit(self.fetch, following)))
                if not ahead:
                    return
                segment, fetching = ahead.popleft()
                try:
                    yield segment, _parse(segment, fetching.result())
                except DamagedError as error:
                    yield segment, error
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
            for _, fetching in ahead:
                fetching.add_done_callback(_discard)


def _discard(fetching: Future[IO[bytes]]) -> None:
    if not fetching.cancelled() and fetching.exception() is None:
        fetching.result().close()


@contextmanager
def _unpacking(item: Snapshot | Segment, packed: IO[bytes]) -> Iterator[IO[bytes]]:
    zstd = codec.zstd()
    try:
        with zstd.ZstdFile(packed) as source:
            yield source
    except (zstd.ZstdError, EOFError, ValueError) as error:
        raise DamagedError(item.name, f"is corrupt: {error}") from None


def _parse(segment: Segment, packed: IO[bytes]) -> SegmentContent:
    with packed, _unpacking(segment, packed) as source:
        first, *frames = read_frames(source)
        if first.kind != HEADER:
            raise ValueError("it has no header")
        header = json.loads(first.payload)
        check_format(segment.name, header["format"])
        return SegmentContent(header["previous"], header["snapshot"], header["unobserved_us"], frames)
