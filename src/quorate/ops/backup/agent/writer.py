"""Collects frames, and uploads them as segments. A writer outlives connections to the cluster and outages of the store.

`head` always describes what is durable in the store; it is written after the objects that it names.
"""

from __future__ import annotations

import asyncio
import hashlib
import io
import json
import os
import secrets
import socket
import weakref
from collections import deque
from dataclasses import dataclass, field, replace
from typing import IO, Final

from quorate.ops.backup import codec
from quorate.ops.backup.agent.feed import Revisions
from quorate.ops.backup.agent.lineage import witness_of
from quorate.ops.backup.agent.settings import AgentSettings
from quorate.ops.backup.agent.threads import in_thread
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.frames import EVENTS, HEADER, Frame
from quorate.ops.backup.objects import CHECKSUM_DIGITS, ENCRYPTED, now_us, segment_name
from quorate.ops.backup.policy import DEFAULT_POLICY
from quorate.ops.backup.records import FORMAT, Head, Horizon, encode_record, head_name, horizon_name
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.store import CHUNK_BYTES, Store
from quorate.ops.backup.target import LAG_US

SEGMENT_BYTES: Final = 4 << 20  # a segment this large is uploaded at once, and the watch waits while the next is full
FRAME_OVERHEAD: Final = 200  # the memory of a frame besides its payload
MARKS_MAX: Final = 100
UNOBSERVED_MAX: Final = 20


class LocalCopy:
    """The newest snapshot and the segments after it, compressed but not encrypted, in one temporary file.

    An agent cannot decrypt its archive, so its test restore reads this copy.
    """

    def __init__(self, scratch: Scratch) -> None:
        self._scratch = scratch
        self.file = scratch.file()
        self.places: dict[str, tuple[int, int]] = {}  # the offset and length of each object
        self._size = 0
        weakref.finalize(self, self.file.close)  # not earlier, because a thread may still be writing

    def reserve(self, name: str, source: IO[bytes]) -> int:
        """Return the offset for an object's content. Raises ArchiveError if the disk is nearly full."""
        length = source.seek(0, os.SEEK_END)
        self._scratch.require(length + self._size // 8)
        self.places[name] = self._size, length
        self._size += length
        return self._size - length

    def write(self, source: IO[bytes], offset: int) -> None:
        """Copy an object's content. This blocks. Raises OSError."""
        source.seek(0)
        while chunk := source.read(CHUNK_BYTES):
            if os.pwrite(self.file.fileno(), chunk, offset) < len(chunk):
                raise OSError("the disk is full")
            offset += len(chunk)


@dataclass
class _Batch:
    """The frames of one segment."""

    first: int
    last: int
    witness: str = ""
    size: int = 0
    frames: list[Frame] = field(default_factory=list)
    unobserved_us: list[int] = field(default_factory=list)
    after_gap: bool = False
    packed: tuple[str, bytes, bytes] | None = None  # the name, the zstd data, and the bytes to store


class Writer:
    """One agent's uploads to one history. Methods raise ArchiveError or OSError."""

    def __init__(self, store: Store, scratch: Scratch, settings: AgentSettings, history: str, tip: Head) -> None:
        self.store = store
        self.scratch = scratch
        self.settings = settings
        self.history = history
        self.head = replace(
            tip,
            writer=secrets.token_hex(6),
            agent=settings.name or socket.gethostname(),
            recipients=settings.recipients,
            new_recipients=tip.new_recipients or (bool(tip.snapshot) and tip.recipients != settings.recipients),
            stopped=False,
            keep=settings.keep or tip.keep or DEFAULT_POLICY,
        )
        self.written = Head()  # the head as it is in the store
        self.auth_revision = tip.raft[2] or tip.revision
        """The revision at which users and roles were last polled. Later ones may be received before a reconnect."""

        self.copy: LocalCopy | None = None
        self.due = asyncio.Event()  # set when `upload` should run
        self._has_space = asyncio.Event()
        self._open = _Batch(tip.revision + 1, tip.revision, tip.witness)
        self._sealed: deque[_Batch] = deque()
        self._last: Revisions | None = None
        self._marks: deque[tuple[int, list[int]]] = deque(maxlen=MARKS_MAX)
        self._current_us = tip.time_us  # the last time at which all changes are known to have been received

    @property
    def revision(self) -> int:
        """The last revision that was received."""
        return self._open.last

    def tip(self) -> Head:
        """Return the head as it will be once all that was received is uploaded."""
        self._note_witness()
        raft = self._marks[-1][1] if self._marks else self.head.raft
        return replace(self.head, revision=self._open.last, witness=self._open.witness, raft=raft)

    async def start(self) -> None:
        """Write the objects that must exist before any snapshot or segment."""
        if not self.head.revision:
            await self.create_history()
        await self._write_head()

    async def create_history(self) -> None:
        """Write the retention record, unless the history has one."""
        name = horizon_name(self.history)
        if not await in_thread(self.store.exists, name):
            await in_thread(self.store.put, name, io.BytesIO(encode_record(Horizon())))

    def skip_to(self, revision: int, witness: str) -> None:
        """Continue after a revision, because those up to it are not available. A snapshot must follow."""
        self._seal()
        self._sealed.append(_Batch(revision + 1, revision, witness, after_gap=True))
        self._open, self._current_us = _Batch(revision + 1, revision, witness), now_us()
        self.due.set()

    @property
    def has_gap(self) -> bool:
        """Whether a gap was noted that the head does not show yet."""
        return any(batch.after_gap for batch in self._sealed)

    async def add_revisions(self, revisions: Revisions) -> None:
        """Add changes, and then wait while too much is not uploaded yet."""
        time_us, batch = now_us(), self._open
        for marked_us, raft in self._marks:
            if raft[2] <= batch.last:
                self._current_us = max(self._current_us, marked_us)
        if time_us > self._current_us + LAG_US:  # the agent was stopped, paused, disconnected or behind
            batch.unobserved_us = [min([self._current_us, *batch.unobserved_us]), time_us]
        self._last, batch.last = revisions, revisions.last
        self.add(Frame(EVENTS, time_us, revisions.last, revisions.data))
        while self._open.size >= SEGMENT_BYTES:
            self.due.set()
            self._has_space.clear()
            await self._has_space.wait()

    def add(self, frame: Frame) -> None:
        """Add a frame to the next segment."""
        self._open.frames.append(frame)
        self._open.size += len(frame.payload) + FRAME_OVERHEAD

    def mark(self, time_us: int, raft: list[int]) -> None:
        """Record that the cluster was at the revision `raft[2]` at some moment after a time."""
        self._marks.append((time_us, raft))

    def _note_witness(self) -> None:
        if self._last is not None:
            self._open.witness, self._last = witness_of(self.history, self._last.data[self._last.last_at :]), None

    def _seal(self) -> None:
        self._note_witness()
        if self._open.frames:
            self._sealed.append(self._open)
            self._open = _Batch(self._open.last + 1, self._open.last, self._open.witness)
            self._has_space.set()

    async def upload(self) -> None:
        """Upload all that was added, and then the head. After an error, the next call retries the same objects."""
        self.due.clear()
        await self._upload_sealed()
        self._seal()
        await self._upload_sealed()
        while self._marks and self._marks[0][1][2] <= self.head.revision:
            self.head.time_us, self.head.raft = self._marks.popleft()
            self._current_us = max(self._current_us, self.head.time_us)
        await self._write_head()

    async def _upload_sealed(self) -> None:
        while self._sealed:
            batch, head = self._sealed[0], self.head
            if batch.after_gap:
                head.gap_start_us = head.time_us if head.snapshot else head.gap_start_us
                head.snapshot = ""
            else:
                batch.packed = batch.packed or await in_thread(self._pack, batch, head.segment, head.snapshot)
                name, plain, stored = batch.packed
                # Each attempt has its own file objects, because the thread of a canceled one may still be reading.
                await in_thread(self.store.put, name, io.BytesIO(stored))
                await self.keep_copy(self.copy, name, io.BytesIO(plain))
                head.segment = name
                head.change_bytes += batch.size
                if period := batch.unobserved_us:
                    earlier = [each for each in head.unobserved_us if each[0] != period[0]]
                    head.unobserved_us = [*earlier, period][-UNOBSERVED_MAX:]
            head.revision, head.witness = batch.last, batch.witness
            self._sealed.popleft()

    async def _write_head(self) -> None:
        head = replace(self.head)
        if head != self.written:
            await in_thread(self.store.put, head_name(self.history, head.writer), io.BytesIO(encode_record(head)))
            self.written = head

    def _pack(self, batch: _Batch, previous: str, snapshot: str) -> tuple[str, bytes, bytes]:
        """Compress and encrypt a segment, in memory, so that a full disk does not stop the uploads."""
        times_us = [frame.time_us for frame in batch.frames]
        header = {"format": FORMAT, "previous": previous, "snapshot": snapshot, "unobserved_us": batch.unobserved_us}
        plain = io.BytesIO()
        with io.BufferedWriter(codec.zstd().ZstdFile(plain, "w"), CHUNK_BYTES) as file:
            for frame in [Frame(HEADER, min(times_us), batch.first, json.dumps(header).encode()), *batch.frames]:
                file.write(frame.prefix())
                file.write(frame.payload)
        stored, tail, suffix = self.prepare(plain, io.BytesIO())
        name = segment_name(self.history, (batch.first, batch.last), (min(times_us), max(times_us)), tail)
        stored.seek(0)
        return name + suffix, plain.getvalue(), stored.read()

    def prepare(self, plain: IO[bytes], spare: IO[bytes]) -> tuple[IO[bytes], str, str]:
        """Encrypt zstd data into `spare` if there are recipients. This blocks.

        Return the file to store, the end of its name (WRITER-CHECKSUM), and the suffix for encryption.
        """
        stored = plain
        if self.settings.recipients:
            stored = spare
            plain.seek(0)
            codec.encrypt(plain, stored, self.settings.recipients)
        stored.seek(0)
        digest = hashlib.sha256()
        while chunk := stored.read(CHUNK_BYTES):
            digest.update(chunk)
        tail = f"{self.head.writer}-{digest.hexdigest()[:CHECKSUM_DIGITS]}"
        return stored, tail, "" if stored is plain else ENCRYPTED

    async def keep_copy(self, copy: LocalCopy | None, name: str, plain: IO[bytes]) -> None:
        """Add an object to the local copy, if that is still the current one. If that fails, give the copy up."""
        if copy is None or copy is not self.copy:
            return
        try:
            await in_thread(copy.write, plain, copy.reserve(name, plain))
        except (ArchiveError, OSError):
            if copy is self.copy:
                self.copy = None
