"""Receive a snapshot. The database is written, fsynced and verified before Raft sees the message.

    body -> tmp<n> (written and fsynced in the storage thread, verified in the reader thread)
         -> <index>.snap.db -> MsgSnap is stepped -> 204

A damaged or incomplete database is rejected here, because Raft cannot undo a snapshot that it has accepted. That is no
damage of this member, which keeps running. When more than QUEUED_WRITES writes wait for the disk, reading from the
sender is paused. On any failure the temporary file is closed and removed, and the sender gets an error, which it
reports to its own Raft for a retry. Files left by a crash are removed at the next start.

Source: etcd server/etcdserver/api/rafthttp/http.go (snapshotHandler), api/snap/db.go.
"""

from collections.abc import Callable
from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import WRITE_BEHIND_BYTES, Disk, File, Log, Loop, NullLog
from quorate.peer.inbox import Inbox
from quorate.raft.codec import decode_message
from quorate.raft.types import MSG_SNAP, Message
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.db import Db
from quorate.storage.progress import Progress
from quorate.storage.purge import Eraser, unlink_and_keep_open
from quorate.storage.snapfile import snap_db_name
from quorate.storage.verification import Verification
from quorate.wire.web import HttpReply, HttpRequest

MAX_HEAD_BYTES: Final = 64 << 20
QUEUED_WRITES: Final = 8

_SENDER_ADVICE: Final = "; the snapshot is corrupt. If this repeats, stop the sender and run `etcdutl verify` there"


class SnapshotReceive:
    """One incoming snapshot. `ended(self, ok)` is called once, before the response is sent."""

    def __init__(
        self,
        loop: Loop,
        log: Log,
        file: IncomingFile,
        request: HttpRequest,
        reply: HttpReply,
        inbox: Inbox,
        ended: Callable[[SnapshotReceive, bool], None],
    ) -> None:
        self.bytes = 0
        self.started_ns = loop.monotonic_ns()
        self.message: Message | None = None
        self.error = ""  # the reason for a failure
        self._loop = loop
        self.file = file
        self._request = request
        self._reply = reply
        self._inbox = inbox
        self._ended = ended
        self._head: list[bytes] = []
        self._head_bytes = 0
        self._progress = Progress(loop, log, "receiving the leader's snapshot")
        self._queue: list[bytes | memoryview] = []
        self._queued = 0
        self._writing = False
        self._complete = False
        self._done = False

    def start(self) -> None:
        """Start receiving the body."""
        self._request.on_body = self._on_body
        self._request.on_body_end = self._on_body_end
        self._reply.on_end = self._broken

    def _broken(self) -> None:
        if not self._complete:  # a complete snapshot is usable even if its sender has disconnected
            self._fail(0, "unexpected EOF")

    def _on_body(self, data: bytes) -> None:
        if self._done:
            return
        self.bytes += len(data)
        if self.message is None:
            self._head.append(data)
            self._head_bytes += len(data)
            self._parse_head()
        else:
            self._add(data)

    def _parse_head(self) -> None:
        if self._head_bytes < 8:
            return
        if len(self._head[0]) < 8:
            self._head = [b"".join(self._head)]
        length = int.from_bytes(self._head[0][:8], "big")
        if length > MAX_HEAD_BYTES:
            self._fail(400, "failed to read the snapshot message: it exceeds the size limit")
            return
        if self._head_bytes < 8 + length:
            return
        data = b"".join(self._head)
        self._head = []
        try:
            message = decode_message(data[8 : 8 + length])
        except ValueError as error:
            self._fail(400, str(error))
            return
        if message.type != MSG_SNAP or message.snapshot is None or message.snapshot.index == 0:
            self._fail(400, "wrong raft message type")
            return
        status, text = self._inbox.check(message, True)
        if status != 204:
            self._fail(status, text)  # reject it before its database fills the disk
            return
        self.message = message
        self._add(data[8 + length :])

    def _add(self, data: bytes) -> None:
        if data:
            self._queue.append(data)
            self._queued += len(data)
            if self._queued >= thresholds().snapshot_write_bytes:
                self._write()
            if self._queued > QUEUED_WRITES * thresholds().snapshot_write_bytes:
                self._request.pause_body()

    def _on_body_end(self) -> None:
        if self._done:
            return
        if self.message is None:
            self._fail(400, "unexpected EOF")
            return
        self._complete = True
        self._write()

    def _write(self) -> None:
        """Hand the queued data to the storage thread."""
        if self._writing or self._done:
            return
        self._writing = True
        is_last = self._complete
        self._progress.report(self.bytes)
        parts = self._queue
        self._queue = []
        self._queued = 0
        self._request.resume_body()
        done = self._verify if is_last else self._written
        self._loop.work(lambda: self.file.save(parts, is_last), done)

    def _written(self, _result: object, error: BaseException | None) -> None:
        self._writing = False
        if self._done:
            self._discard()
        elif error is not None:
            self._fail(500, f"failed to save KV snapshot ({error})")
        elif self._complete or self._queued >= thresholds().snapshot_write_bytes:
            self._write()

    def _verify(self, verified: object, error: BaseException | None) -> None:
        """Verify the next part of the complete file, or give the file its name."""
        assert self.message is not None
        snapshot = self.message.snapshot
        assert snapshot is not None
        if error is not None:
            self._finished(None, error)
        elif verified:
            name = snap_db_name(snapshot.index)
            self._loop.work(lambda: self.file.finish(name), self._finished)
        else:
            self._loop.read(self.file.verify, self._verify)

    def _finished(self, _result: object, error: BaseException | None) -> None:
        self._writing = False
        if error is not None:
            advice = _SENDER_ADVICE if isinstance(error, CorruptError) else ""
            self._fail(500, f"failed to save KV snapshot ({error}){advice}")
            return
        assert self.message is not None
        self._done = True
        status, text = self._inbox.process(self.message, True)
        self.error = text
        self._ended(self, status == 204)
        self._inbox.respond(self._reply, status, text)

    def _fail(self, status: int, text: str) -> None:
        if self._done:
            return
        self._done = True
        self.error = text
        self._head = []
        self._queue = []
        self._ended(self, False)
        if not self._writing:
            self._discard()
        self._request.resume_body()  # read and discard the rest, or the sender would stay blocked forever
        if status:
            self._inbox.respond(self._reply, status, text)

    def _discard(self) -> None:
        # If this fails, the file is removed at the next start.
        self._loop.work(self.file.discard, self._discarded)

    def _discarded(self, file: File | None, _error: BaseException | None) -> None:
        if file is not None:
            Eraser(self._loop, file).start()


class IncomingFile:
    """The file of an incoming snapshot. One job at a time uses it, so `discard` can always clean up."""

    def __init__(self, loop: Loop, disk: Disk, directory: str, name: str) -> None:
        self.sync_ns = 0  # total time spent in fsync
        self._loop = loop
        self._disk = disk
        self._directory = directory
        self._path = f"{directory}/{name}"
        self._file: File | None = None
        self._db: Db | None = None  # while the complete file is being verified
        self._verification: Verification | None = None
        self._size = 0
        self._synced = 0

    def save(self, parts: list[bytes | memoryview], is_last: bool) -> object:
        """Append a chunk. After the last one, make the data durable. Raises CorruptError, OSError."""
        self.add(parts)
        if is_last:
            file = self._file
            assert file is not None
            self._sync(file.sync)
            self._close()
            self._db = Db.open(self._disk, self._path, NullLog(), read_only=True)
            tx = self._db.begin_read()
            tx.check_top_level()
            self._verification = Verification(tx)
        return None

    def add(self, parts: list[bytes | memoryview]) -> None:
        """Append data, and write it out in steps. One fsync of a whole database would delay WAL fsyncs for too long."""
        file = self._file
        if file is None:
            file = self._file = self._disk.open(self._path, create=True)
        size = sum(map(len, parts))
        file.write_parts(parts, size, self._size)
        self._size += size
        if self._size - self._synced >= WRITE_BEHIND_BYTES:
            self._sync(file.write_behind)

    def verify(self) -> object:
        """Verify a part of the complete file, and return whether that was the last. Raises CorruptError."""
        assert self._verification is not None
        return not self._verification.step(thresholds().db_part_bytes, self._size)

    def finish(self, name: str) -> object:
        """Give the verified file its final name, durably. Raises OSError."""
        self._close()
        final = f"{self._directory}/{name}"
        if self._disk.exists(final):
            self._disk.remove(self._path)  # received twice; both files hold the state at that index
        else:
            self._disk.rename(self._path, final)
        self._disk.sync_dir(self._directory)
        return None

    def _sync(self, sync: Callable[[], None]) -> None:
        started_ns = self._loop.monotonic_ns()
        sync()
        self.sync_ns += self._loop.monotonic_ns() - started_ns
        self._synced = self._size

    def discard(self) -> File | None:
        """Unlink the file, if it exists, and return it for an `Eraser`."""
        self._close()
        return unlink_and_keep_open(self._disk, self._path)

    def _close(self) -> None:
        file, db = self._file, self._db
        self._file = None
        self._db = None
        self._verification = None
        if file is not None:
            file.close()
        if db is not None:
            db.close()
