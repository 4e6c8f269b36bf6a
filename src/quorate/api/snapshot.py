"""Maintenance.Snapshot: streams the database from a pinned view of what was committed when the call arrived.

    {remaining_bytes, blob: 32768 bytes, version}   repeated; the last blob may be shorter
    {blob: SHA-256 of all blobs, version}           then the stream ends

Over gRPC, a database above LARGE_BYTES is sent in blobs of 512 KiB. grpc-go clears a buffer of 1 MiB for every message
that exceeds 32 KiB, so with etcd's blobs the client would be the bottleneck.

Contract: memory is bounded by a few pieces, however large the file and however slow the client. The reader thread
reads the next piece only when the client has read the earlier ones and its connection is not backpressured. Only one
piece is read at a time across all snapshots, which bounds memory and leaves that thread time for other work.

The view is released when the call ends, whether or not it succeeds. As in etcd, an open view prevents the database from
reusing pages. Unlike etcd, Quorate therefore fails the call if the client reads nothing for SNAPSHOT_STALL_NS.

If the database is damaged, the member stops before the last piece, so the client gets no SHA-256. A member whose files
are gone sends the database unverified, because the snapshot is the only way to save its intact keys.

Source: etcd's server/etcdserver/api/v3rpc/maintenance.go.
"""

import hashlib
from collections import deque
from collections.abc import Iterator
from typing import Final

from quorate.base.protowire import bytes_field, message_field, varint, varint_field
from quorate.base.units import SECOND, human_bytes
from quorate.errors import DEADLINE_EXCEEDED, UNKNOWN, CorruptError, RpcError
from quorate.interfaces import Timer
from quorate.sched.limit_actions import CANCELED
from quorate.sched.limit_table import SNAPSHOT_STALL
from quorate.sched.limits import SNAPSHOT_STALL_NS
from quorate.sched.scheduler import BLOCKED, DONE
from quorate.server.core import Server
from quorate.server.shared.state import FILES_GONE
from quorate.storage.progress import Progress
from quorate.storage.view import ReadView
from quorate.wire.rpc import CallJob, ServerCall

BLOB_BYTES: Final = 32 * 1024
LARGE_BYTES: Final = 64 << 20
_PIECE_BYTES: Final = 16 * BLOB_BYTES
_BLOB_TAG: Final = b"\x1a"
_CALLER: Final = "v3rpc/maintenance.go"


class Pieces:
    """Lets snapshot calls read their pieces one at a time."""

    def __init__(self) -> None:
        self._waiting: deque[SnapshotCall] = deque()
        self._reading = False

    def ask(self, snapshot: SnapshotCall) -> None:
        self._waiting.append(snapshot)
        self._resume()

    def have_read(self) -> None:
        """Record that a piece has been read, and start the next."""
        self._reading = False
        self._resume()

    def _resume(self) -> None:
        while self._waiting and not self._reading:
            self._reading = self._waiting.popleft().read()


class SnapshotCall(CallJob):
    """One Snapshot call. It waits in the scheduler as a job while its connection is backpressured."""

    def __init__(self, server: Server, call: ServerCall, version: str, pieces: Pieces) -> None:
        super().__init__(call)
        self._server = server
        self._pieces = pieces
        self._version = bytes_field(4, version.encode())
        self._view: ReadView | None = None
        self._chunks: Iterator[bytes] = iter(())
        self._digest = hashlib.sha256()
        self._remaining = 0
        self._total = 0
        self._asked = False  # the next piece has been requested
        self._reading = False
        self._over = False
        self._timer: Timer | None = None  # runs while the client is not reading
        self._started_ns = server.loop.monotonic_ns()
        self._progress = Progress(server.loop, server.log, "sending a snapshot to a client", server.backend.size())
        call.on_end = self._stop
        call.on_drain = self._drained
        server.backend.snapshot_view(call.guarded(self._begin))

    def _begin(self, view: ReadView) -> None:
        if self._over:
            view.close()
            return
        self._view = view
        self._total = self._remaining = view.size
        is_rescue = self._server.state.phase == FILES_GONE
        self._chunks = view.tx.stream(_PIECE_BYTES) if is_rescue else view.chunks(_PIECE_BYTES)
        fields = {"total-bytes": self._total, "size": human_bytes(self._total)}
        self._server.log.info(_CALLER, "sending database snapshot to client", **fields)
        self._resume()

    def _stop(self) -> None:
        """End the call, and release the view unless the reader thread is still reading from it."""
        self._over = True
        self._cancel_stall_timer()
        if not self._reading and self._view is not None:
            self._view.close()
            self._view = None
            self._chunks = iter(())  # breaks a reference cycle through the view

    def _resume(self) -> None:
        """Request the next piece, unless the client has too much unread data."""
        if self._over or self._asked or not self._remaining:
            return
        if self._call.queued_bytes() > _PIECE_BYTES:
            self._start_stall_timer()
            return
        self._asked = True
        self._pieces.ask(self)

    def read(self) -> bool:
        """Start reading the next piece. Returns False if the call has ended or is backpressured."""
        if self._over:
            return False
        if self._call.backpressured():
            self._start_stall_timer()
            self._server.loop.scheduler.add(self)
            return False
        self._cancel_stall_timer()
        self._reading = True
        self._server.loop.read(self._read_piece, self._call.guarded(self._have_read))
        return True

    def step(self) -> int:
        """Request the next piece again once the connection is no longer backpressured."""
        if not self._over:
            if self._call.backpressured():
                return BLOCKED
            self._pieces.ask(self)
        return DONE

    def _start_stall_timer(self) -> None:
        if self._timer is None:
            self._timer = self._server.loop.later(SNAPSHOT_STALL_NS, self._call.guarded(self._time_out))

    def _drained(self) -> None:
        """Continue after the client has read everything that was sent."""
        self._cancel_stall_timer()
        self._resume()

    def _cancel_stall_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _time_out(self) -> None:
        self._timer = None
        self._server.budgets.actions.note(SNAPSHOT_STALL, CANCELED, self._call.peer())
        text = f"snapshot canceled because the client read nothing for {SNAPSHOT_STALL_NS // SECOND} seconds"
        self._call.fail(RpcError(DEADLINE_EXCEEDED, text))
        self._stop()

    def _read_piece(self) -> bytes:
        # Runs in the reader thread. Nothing else uses the iterator or the digest meanwhile.
        piece = next(self._chunks)
        self._digest.update(piece)
        return piece

    def _have_read(self, piece: bytes | None, error: BaseException | None) -> None:
        self._reading = self._asked = False
        self._pieces.have_read()
        if isinstance(error, CorruptError) and self._server.loop.supervisor.is_fatal(error):
            self._server.loop.fatal(error)
        if self._over:
            self._stop()
        elif piece is None:
            self._call.fail(RpcError(UNKNOWN, str(error)))
            self._stop()
        else:
            self._send(piece)

    def _send(self, piece: bytes) -> None:
        view = memoryview(piece)
        size = _PIECE_BYTES if self._total > LARGE_BYTES and self._call.wants_length() else BLOB_BYTES
        for at in range(0, len(piece), size):
            blob = view[at : at + size]
            self._remaining -= len(blob)
            head = varint_field(2, self._remaining) + _BLOB_TAG + varint(len(blob))
            self._call.send(b"".join([head, blob, self._version]))
        self._progress.report(self._total - self._remaining)
        if self._remaining:
            self._resume()
        else:
            self._finish()

    def _finish(self) -> None:
        self._call.send(message_field(3, self._digest.digest()) + self._version)
        took_s = (self._server.loop.monotonic_ns() - self._started_ns) / 1e9
        fields = {"total-bytes": self._total, "size": human_bytes(self._total), "took": f"{took_s:.3f}s"}
        self._server.log.info(_CALLER, "successfully sent database snapshot to client", **fields)
        self._call.finish()
        self._stop()
