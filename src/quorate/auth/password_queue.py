"""The jobs that wait for a bcrypt thread, by connection. No operation scans the jobs or the connections."""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from quorate.errors import RpcError
from quorate.interfaces import Loop
from quorate.sched.budget import Budget
from quorate.wire.rpc import ServerCall

JOB_BYTES: Final = 4096  # the objects of a waiting call with a short request; jobs are charged in multiples of this


class PasswordJob:
    """Something to compute on behalf of a call."""

    def __init__(
        self,
        call: ServerCall,
        request_bytes: int,
        entry: bytes,
        run: Callable[[], object],
        then: Callable[[object, RpcError | None], None],
    ) -> None:
        """`run` is called in another thread, `then` with what it returns, or with an error."""
        self.call = call
        self.peer = call.peer()
        self.size = JOB_BYTES * (1 + 2 * request_bytes // JOB_BYTES)  # the request is held both encoded and parsed
        self.waits = False
        self.refuted = False  # by the cache, at its turn
        self.number = 0  # in the order of arrival
        self.entry = entry  # for the cache; b"" is never cached
        self.run = run
        self.then = then


class _Line[T]:
    """An ordered set from which an item can also be drawn at random."""

    def __init__(self) -> None:
        self.items: list[T] = []  # in no order
        self._indexes: OrderedDict[T, int] = OrderedDict()

    def append(self, item: T) -> None:
        self._indexes[item] = len(self.items)
        self.items.append(item)

    def remove(self, item: T) -> None:
        index, moved = self._indexes.pop(item), self.items.pop()
        if index < len(self.items):
            self.items[index] = moved
            self._indexes[moved] = index

    def first(self) -> T:
        return next(iter(self._indexes))

    def last(self) -> T:
        return next(reversed(self._indexes))

    def draw(self, loop: Loop) -> T:
        return self.items[loop.random_bits(32) % len(self.items)]


class _Connection:
    """The waiting jobs of one client address, oldest first, and the sum of their sizes."""

    def __init__(self) -> None:
        self.jobs: _Line[PasswordJob] = _Line()
        self.size = 0


class PasswordQueue:
    """Charges each job to a budget while it waits. A job leaves as soon as its client ends the call."""

    def __init__(self, loop: Loop, budget: Budget) -> None:
        self.count = 0
        self.size = 0  # of all jobs
        self._loop = loop
        self._budget = budget
        self._added = 0
        self._connections: dict[str, _Connection] = {}
        self._turns: _Line[_Connection] = _Line()  # in round-robin order
        self._by_size: dict[int, _Line[_Connection]] = {}  # has few keys, because they are multiples of JOB_BYTES

    def add(self, job: PasswordJob) -> None:
        """Add the job of a call that has not ended. Until the job leaves, the queue owns the call's `on_end`."""
        self._added += 1
        job.number = self._added
        job.waits = True
        connection = self._connections.get(job.peer)
        if connection is None:
            connection = self._connections[job.peer] = _Connection()
            self._turns.append(connection)
        connection.jobs.append(job)
        self.count += 1
        self._resize(connection, job.size)
        job.call.on_end = lambda: self.remove(job)

    def remove(self, job: PasswordJob) -> None:
        """Remove a job, if it still waits. It may have left between the end of its call and `on_end`."""
        if not job.waits:
            return
        job.waits = False
        job.call.on_end = None
        connection = self._connections[job.peer]
        connection.jobs.remove(job)
        self.count -= 1
        self._resize(connection, -job.size)
        if not connection.size:
            del self._connections[job.peer]
            self._turns.remove(connection)

    def take(self, job: PasswordJob) -> None:
        """Remove a job that has its turn, and move its connection to the end of the round."""
        connection = self._connections[job.peer]
        self._turns.remove(connection)
        self._turns.append(connection)
        self.remove(job)

    def _resize(self, connection: _Connection, change: int) -> None:
        if connection.size:
            line = self._by_size[connection.size]
            line.remove(connection)
            if not line.items:
                del self._by_size[connection.size]
        connection.size += change
        if connection.size:
            if connection.size not in self._by_size:
                self._by_size[connection.size] = _Line()
            self._by_size[connection.size].append(connection)
        self.size += change
        self._budget.used += change

    def first(self) -> PasswordJob:
        """Return the oldest job of the connection whose turn it is."""
        return self._turns.first().jobs.first()

    def draw(self) -> PasswordJob:
        """Return a random job of a random connection."""
        return self._turns.draw(self._loop).jobs.draw(self._loop)

    def newest_of_largest(self) -> PasswordJob:
        """Return the newest job of the connection that holds the most. Of several, it is the last to get there."""
        return self._by_size[max(self._by_size)].last().jobs.last()
