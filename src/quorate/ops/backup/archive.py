"""Reads snapshots and segments: downloads them, checks their checksums, and decrypts and decompresses them."""

import hashlib
import json
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from compression import zstd
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice
from typing import IO, Final, cast

from quorate.base.snapshot_file import DIGEST_BYTES
from quorate.ops.backup import codec
from quorate.ops.backup.errors import ArchiveError, DamagedError, IdentityError, StoreError
from quorate.ops.backup.frames import HEADER, Frame, read_frames
from quorate.ops.backup.objects import ENCRYPTED, Segment, Snapshot, checksum_of
from quorate.ops.backup.progress import Progress, no_progress
from quorate.ops.backup.records import check_format
from quorate.ops.backup.scratch import IN_MEMORY_BYTES, Scratch
from quorate.ops.backup.store import CHUNK_BYTES, Store

READERS: Final = 8  # concurrent downloads
SMALL_READERS: Final = 80  # the same for small segments in a bucket; at 50 ms each, up to 1,600 a second
SMALL_SEGMENT_BYTES: Final = 128 << 10
AHEAD_MIN, AHEAD_MAX = 8, 512  # segments; the read-ahead starts small, because a search often stops early
AHEAD_BYTES: Final = 4 << 20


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
        self.unpacked: dict[str, IO[bytes]] = {}  # by name: files that `snapshot` returns once more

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

    def _stored(self, item: Snapshot | Segment) -> IO[bytes]:
        if item.name.endswith(ENCRYPTED) and not self.identities:
            raise ArchiveError(f"the archive {self.store.url} is encrypted; pass the secret key with --identity FILE")
        return self._filled(item.size, lambda file: self.download(item, file.write))

    def _decrypted(self, item: Snapshot | Segment, stored: IO[bytes]) -> IO[bytes]:
        def decrypt(file: IO[bytes]) -> None:
            if not codec.decrypt(stored, file, self.identities):
                raise IdentityError(
                    f"wrong identity: it cannot decrypt {item.name}; "
                    "`quorate backup list` shows the public keys that the archive is encrypted to"
                )

        if not item.name.endswith(ENCRYPTED):
            return stored
        with stored:
            return self._filled(item.size, decrypt)

    def _filled(self, size: int, fill: Callable[[IO[bytes]], None]) -> IO[bytes]:
        file = self.scratch.buffer(size)
        try:
            fill(file)
            file.seek(0)
        except BaseException:
            file.close()
            raise
        return file

    def snapshot(self, snapshot: Snapshot) -> IO[bytes]:
        """Return a temporary file with an ordinary etcd snapshot, whose own checksum was checked."""
        if snapshot.name in self.unpacked:
            return self.unpacked.pop(snapshot.name)
        packed = self._decrypted(snapshot, self._stored(snapshot))
        with packed, ExitStack() as on_failure, _unpacking(snapshot, packed) as source:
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
        """Read segments in order. Those that are downloaded ahead are decrypted and decompressed one by one."""
        rest = iter(segments)
        first = list(islice(rest, 3))
        if len(first) < 3:
            for segment in first:
                yield self._read(segment, partial(self._stored, segment))
        else:
            yield from self._read_ahead(chain(first, rest))

    def _read_ahead(self, segments: Iterator[Segment]) -> Iterator[tuple[Segment, SegmentContent | DamagedError]]:
        ahead: deque[tuple[Segment, Future[IO[bytes]]]] = deque()
        limit, size = AHEAD_MIN, 0
        # Large segments get few threads, because malloc keeps freed buffers for each thread.
        few, many = self.store.host.executor(READERS), self.store.host.executor(SMALL_READERS)
        try:
            while True:
                while len(ahead) < limit and size < AHEAD_BYTES and (following := next(segments, None)) is not None:
                    pool = many if self.store.page_size and following.size <= SMALL_SEGMENT_BYTES else few
                    ahead.append((following, pool.submit(self._stored, following)))
                    size += min(following.size, IN_MEMORY_BYTES)  # a larger one is streamed to a file
                if not ahead:
                    return
                segment, fetching = ahead.popleft()
                limit, size = min(limit + 3, AHEAD_MAX), size - min(segment.size, IN_MEMORY_BYTES)
                yield self._read(segment, fetching.result)
        finally:
            for pool in (few, many):
                pool.shutdown(wait=False, cancel_futures=True)
            for _, fetching in ahead:
                fetching.add_done_callback(_discard)

    def _read(self, segment: Segment, stored: Callable[[], IO[bytes]]) -> tuple[Segment, SegmentContent | DamagedError]:
        try:
            return segment, _parse(segment, self._decrypted(segment, stored()))
        except DamagedError as error:
            return segment, error


def _discard(fetching: Future[IO[bytes]]) -> None:
    if not fetching.cancelled() and fetching.exception() is None:
        fetching.result().close()


@contextmanager
def _unpacking(item: Snapshot | Segment, packed: IO[bytes]) -> Iterator[IO[bytes]]:
    try:
        with zstd.ZstdFile(packed) as source:
            yield cast(IO[bytes], source)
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
