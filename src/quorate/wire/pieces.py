"""Queues of unsent bytes. The queues of different clients can share one buffer (a `Piece`)."""

from quorate._typing import deque
from quorate.sched.budget import Allocation, Budget
from quorate.sched.limits import Limits


class Piece:
    """Bytes to be sent, possibly to many clients. Several pieces can belong to one `allocation`."""

    def __init__(self, data: bytes, allocation: Allocation | None = None) -> None:
        self.data = data
        self.allocation = allocation or Allocation(0)
        self.allocation.grow(len(data))
        self.json: object = None  # the gateway's JSON translation, shared by its clients


class PieceQueue:
    """The pieces that wait to be sent to one client."""

    def __init__(self) -> None:
        self._pieces: deque[Piece] = deque()
        self._at = 0  # how much of the first piece has been taken
        self.size = 0  # of all pieces: a piece is kept until its last byte is taken
        self._moved = 0  # bytes taken since `_since_ns`
        self._since_ns = 0  # 0 if the queue has been empty since the last call of `stalled`

    def put(self, piece: Piece, budget: Budget) -> None:
        """Add a piece that is not empty."""
        piece.allocation.keep(budget)
        self.size += len(piece.data)
        self._pieces.append(piece)

    def take(self, size: int) -> list[bytes]:
        """Take up to `size` bytes. They are copies, because a view would keep a whole piece alive uncounted."""
        pieces = self._pieces
        self._moved += size
        taken: list[bytes] = []
        while size > 0 and pieces:
            data = pieces[0].data
            at = self._at
            left = len(data) - at
            if left > size:
                taken.append(data[at : at + size])
                self._at = at + size
                break
            taken.append(data[at:] if at else data)
            self.size -= len(data)
            pieces.popleft().allocation.let_go()
            self._at = 0
            size -= left
        if not pieces:
            self._since_ns = 0
        return taken

    def take_view(self, size: int, lent: list[Allocation]) -> memoryview | None:
        """Take `size` bytes without copying them, unless the first piece ends within them.

        The piece stays charged through an entry in `lent`, which the caller must let go of when it drops the view.
        """
        piece, at = self._pieces[0], self._at
        allocation = piece.allocation
        if len(piece.data) - at <= size or allocation.budget is None:
            return None
        if not lent or lent[-1] is not allocation:
            allocation.keep(allocation.budget)
            lent.append(allocation)
        self._at = at + size
        self._moved += size
        return memoryview(piece.data)[at : at + size]

    def stalled(self, now_ns: int, limits: Limits) -> bool:
        """Return whether the client has read almost nothing for a long time. Call it every second."""
        if self._moved >= limits.stall_bytes or self._since_ns == 0 or not self._pieces:
            self._moved, self._since_ns = 0, now_ns if self._pieces else 0
            return False
        return now_ns - self._since_ns > limits.stall_ns

    def exhausted_budget(self) -> Budget | None:
        """Return an exhausted budget that one of the pieces is charged to, if there is one."""
        for piece in self._pieces:
            budget = piece.allocation.budget
            if budget is not None and budget.exhausted():
                return budget
        return None

    def clear(self) -> None:
        """Drop everything."""
        for piece in self._pieces:
            piece.allocation.let_go()
        self._pieces.clear()
        self.size = 0
        self._at = 0
