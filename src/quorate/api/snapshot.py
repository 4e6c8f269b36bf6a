"""Maintenance.Snapshot: the db file, streamed from a pinned view of what was committed when the call came.

    {remaining_bytes, blob: 32768 bytes, version}   as often as it takes, the last one shorter
    {blob: SHA-256 of all blobs, version}           then the end

Contract: memory is bounded by a few pieces, however large the file and however slow the client: the next piece is read,
in the worker, when the client has taken the ones before, and its connection leaves no more unread than it may. Of all
snapshots together one piece is read at a time, so that what is under way stays small and the worker has time for
others. The view is given back when the call is over, in either way. A view that is held for long keeps the file from
reusing its pages, as in etcd. So a client that takes nothing for PATIENCE_NS, as one that was stopped and forgotten, is
given up, which etcd never does.
Source: etcd's server/etcdserver/api/v3rpc/maintenance.go.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import Final

from quorate.base.protowire import bytes_field, message_field, varint_field
from quorate.base.units import SECOND, human_bytes
from quorate.errors import DEADLINE_EXCEEDED, UNKNOWN, RpcError
from quorate.interfaces import Timer
from quorate.sched.scheduler import BLOCKED, DONE
from quorate.server.core import Server
from quorate.storage.view import ReadView
from quorate.wire.rpc import CallJob, ServerCall

BLOB_BYTES: Final = 32 * 1024
MAX_WAIT_NS: Final = 600 * SECOND
_BLOBS_A_PIECE: Final = 8
_WAITING_BYTES: Final = 2 * _BLOBS_A_PIECE * BLOB_BYTES
_CALLER: Final = "v3rpc/maintenance.go"


class Pieces:
    """Lets one snapshot after the other read a piece."""

    def __init__(self) -> None:
        self._waiting: deque[SnapshotCall] = deque()
        self._reading = False

    def ask(self, snapshot: SnapshotCall) -> None:
        self._waiting.append(snapshot)
        self._resume()

    def have_read(self) -> None:
        """Take note that a piece has been read."""
        self._reading = False
        self._resume()

    def _resume(self) -> None:
        while self._waiting and not self._reading:
            self._reading = self._waiting.popleft().read()


class SnapshotCall(CallJob):
    """One Snapshot call. It is a job while its connection has enough to read."""

    def __init__(self, server: Server, call: ServerCall, version: str, pieces: Pieces) -> None:
        super().__init__(call)
        self._server = server
        self._pieces = pieces
        self._version = bytes_field(4, version.encode())
        self._view: ReadView | None = None
        self._blobs: Iterator[bytes] = iter(())
        self._digest = hashlib.sha256()
        self._remaining = 0
        self._total = 0
        self._asked = False  # for the next piece
        self._reading = False
        self._over = False
        self._timer: Timer | None = None  # while the client has no room
        self._started_ns = server.loop.monotonic_ns()
        call.on_end = self._stop
        call.on_drain = self._drained
        server.backend.snapshot_view(call.guarded(self._begin))

    def _begin(self, view: ReadView) -> None:
        if self._over:
            view.close()
            return
        self._view = view
        self._total = self._remaining = view.size
        self._blobs = view.chunks(BLOB_BYTES)
        fields = {"total-bytes": self._total, "size": human_bytes(self._total)}
        self._server.log.info(_CALLER, "sending database snapshot to client", **fields)
        self._resume()

    def _stop(self) -> None:
        """Give the view back, when the worker does not read from it any more."""
        self._over = True
        self._wait_no_more()
        if not self._reading and self._view is not None:
            self._view.close()
            self._view = None
            self._blobs = iter(())  # it knows the view, which knows us

    def _resume(self) -> None:
        """Have the next piece read if the client has room for it."""
        if self._over or self._asked or self._view is None:
            return
        if self._call.queued_bytes() > _WAITING_BYTES:
            self._be_patient()
            return
        self._asked = True
        self._pieces.ask(self)

    def read(self) -> bool:
        """Begin to read the next piece; False: not now."""
        if self._over:
            return False
        if self._call.backpressured():
            self._be_patient()
            self._server.loop.scheduler.add(self)
            return False
        self._wait_no_more()
        self._reading = True
        self._server.loop.work(self._read_piece, self._call.guarded(self._have_read))
        return True

    def step(self) -> int:
        """Ask again once the connection has room."""
        if not self._over:
            if self._call.backpressured():
                return BLOCKED
            self._pieces.ask(self)
        return DONE

    def _be_patient(self) -> None:
        if self._timer is None:
            self._timer = self._server.loop.later(MAX_WAIT_NS, self._call.guarded(self._give_up))

    def _drained(self) -> None:
        """The client has taken all that it was sent."""
        self._wait_no_more()
        self._resume()

    def _wait_no_more(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _give_up(self) -> None:
        self._timer = None
        self._server.log.warn(_CALLER, "gave up a client that takes nothing of a snapshot")
        self._call.fail(RpcError(DEADLINE_EXCEEDED, "the client took nothing of the snapshot for too long"))
        self._stop()

    def _read_piece(self) -> list[bytes]:
        # In the worker; nothing else touches the iterator and the digest while it is there.
        piece = list(islice(self._blobs, _BLOBS_A_PIECE))
        for blob in piece:
            self._digest.update(blob)
        return piece

    def _have_read(self, piece: object, error: BaseException | None) -> None:
        self._reading = self._asked = False
        self._pieces.have_read()
        if self._over:
            self._stop()
        elif error is not None:
            self._call.fail(RpcError(UNKNOWN, str(error)))
            self._stop()
        else:
            assert isinstance(piece, list)
            self._send(piece)

    def _send(self, piece: list[bytes]) -> None:
        for blob in piece:
            self._remaining -= len(blob)
            self._call.send(varint_field(2, self._remaining) + message_field(3, blob) + self._version)
        if len(piece) == _BLOBS_A_PIECE:
            self._resume()
            return
        assert self._remaining == 0, self._remaining
        self._finish()

    def _finish(self) -> None:
        self._call.send(message_field(3, self._digest.digest()) + self._version)
        took_s = (self._server.loop.monotonic_ns() - self._started_ns) / 1e9
        fields = {"total-bytes": self._total, "size": human_bytes(self._total), "took": f"{took_s:.3f}s"}
        self._server.log.info(_CALLER, "successfully sent database snapshot to client", **fields)
        self._call.finish()
        self._stop()
