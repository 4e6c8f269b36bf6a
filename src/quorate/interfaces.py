"""The member's interfaces to the outside world: event loop, clock, randomness, disk, log, and request completion.

These are plain base classes. `runtime` implements them for the real machine and `sim` for the simulator. Code below
`runtime` uses no other way to read a clock, start a thread, open a file or draw a random number. Times are integer
nanoseconds.
"""

import errno
from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from quorate.errors import LocalDamageError, RpcError, is_fatal
from quorate.sched.scheduler import Scheduler
from quorate.sched.supervisor import Supervisor

DISK_FULL: Final = (errno.ENOSPC, errno.EDQUOT)
"""The values of `OSError.errno` for a volume that is full."""

Callback = Callable[[RpcError | None], None]
"""Receives the outcome of an operation that has no response: None on success, otherwise the error."""

type Done[T] = Callable[[T | None, BaseException | None], None]
"""Receives the outcome of a job in a thread: its result and None, or None and its error."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Completion:
    """Receives the outcome of one request. Either `complete` or `fail` is called, exactly once, on the loop.

    While processing Raft output, the member calls them through `resolve`, and wraps other client callbacks with
    `guarded`. An exception while responding to a client then ends only that call. Errors of the disk or the state still
    stop the member.
    """

    def complete(self, response: bytes) -> None:
        """Finish the request with the encoded response message."""
        raise NotImplementedError

    def fail(self, error: RpcError) -> None:
        """Finish the request with an error."""
        raise NotImplementedError

    def on_exception(self, error: Exception) -> None:
        """Handle an exception from `complete`, `fail` or a callback. The default, for internal requests, raises it."""
        raise error

    def resolve(self, answer: object) -> None:
        """Complete with a response, or fail with an RpcError."""
        try:
            if isinstance(answer, bytes):
                self.complete(answer)
            elif isinstance(answer, RpcError):
                self.fail(answer)
        except Exception as error:
            if is_fatal(error):
                raise
            self.on_exception(error)

    def guarded[**P](self, callback: Callable[P, None]) -> Callable[P, None]:
        """Wrap a callback of this request so that its non-fatal exceptions go to `on_exception`."""

        def wrapper(*args: P.args, **kwargs: P.kwargs) -> None:
            try:
                callback(*args, **kwargs)
            except Exception as error:
                if is_fatal(error) and not isinstance(error, LocalDamageError):  # the supervisor decides on damage
                    raise
                self.on_exception(error)

        return wrapper

    def is_canceled(self) -> bool:
        """Return whether the caller no longer waits for the outcome."""
        return False

    def deadline_ns(self) -> int:
        """Return when the caller will stop waiting, on the monotonic clock, or 0 if that is unknown."""
        return 0

    # Progress, for `quorate slow`. By default it is not recorded.

    def waits(self, now_ns: int) -> None:
        """Note that the request starts to wait for Raft: it is proposed, or needs a read index."""

    def admitted(self, now_ns: int) -> None:
        """Note when a write's wait for admission ends. When that wait begins, the time is `wire.rpc.NEVER_NS`."""

    def runs(self, now_ns: int) -> None:
        """Note that the member starts to execute the request, or continues to after `sends`."""

    def sends(self, now_ns: int) -> None:
        """Note that the response, or a part of it, is ready to be sent."""

    def identified(self, user: str) -> None:
        """Note the name of the authenticated user."""

    # The caller's identity. By default the caller is anonymous.

    def peer(self) -> str:
        """Return the address that identifies the caller's connection, or "" for the member itself."""
        return ""

    def metadata(self, name: bytes) -> bytes | None:  # noqa: ARG002
        """Return the first value of the call's header with this lower-case name, or None."""
        return None

    def common_name(self) -> str | None:
        """Return the CommonName of the client's verified certificate; None without one."""
        return None

    def as_root(self) -> bool:
        """Return whether this is the member's own request, which needs no permission."""
        return False


@mypyc_attr(allow_interpreted_subclasses=True)
class Timer:
    """A scheduled call."""

    def cancel(self) -> None:
        """Prevent the call. Does nothing if it has already run or been canceled."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class Loop:
    """The event loop, which owns all state: one thread that runs one function at a time, plus worker threads."""

    def __init__(self) -> None:
        self.scheduler = Scheduler(self.monotonic_ns, self.soon, self.later, self.fatal)
        self.supervisor = Supervisor(self.monotonic_ns, self.later, self.fatal, self.report_bug)
        self.scheduler.is_fatal = self.supervisor.is_fatal

    def monotonic_ns(self) -> int:
        """Return a clock that never goes back (origin unspecified)."""
        raise NotImplementedError

    def time_ns(self) -> int:
        """Return nanoseconds since the Unix epoch."""
        raise NotImplementedError

    def cpu_ns(self) -> int:
        """Return the CPU time that all threads of the process have used. In virtual time, computing takes none."""
        return 0

    def cpu_quota(self) -> float:
        """Return how many CPUs the process may use before it is throttled; 0 if there is no limit. This may block."""
        return 0.0

    def spare_cores(self) -> int:
        """Return how many jobs of `compute` can run at once without slowing the loop; at least 1. This may block."""
        return 1

    def soon(self, call: Callable[[], None]) -> None:
        """Call after the events of this iteration have been delivered."""
        raise NotImplementedError

    def later(self, delay_ns: int, call: Callable[[], None]) -> Timer:
        """Call once after the delay."""
        raise NotImplementedError

    def work[T](self, job: Callable[[], T], done: Done[T]) -> None:
        """Run a blocking job in the storage thread, jobs strictly in order, and call `done(result, error)` on the loop.

        The job gets immutable data only; it must not touch state that the loop owns.
        """
        raise NotImplementedError

    def sync[T](self, job: Callable[[], T], done: Done[T]) -> None:
        """Like `work`, for an fsync that clients wait for. In the WAL thread, if any, it waits only for fsyncs."""
        self.work(job, done)

    def sync_within[T](self, wait_ns: int, job: Callable[[], T], done: Done[T]) -> bool:
        """Like `sync`, but block for up to `wait_ns`, and return whether the job has ended. No `sync` may be pending.

        If it has ended, its error is raised here and `done` is not called. A loop without threads runs the job itself.
        """
        del wait_ns, done
        job()
        return True

    def compute[T](self, job: Callable[[], T], done: Done[T]) -> None:
        """Like `work`, for a long computation. With threads, it runs beside disk work and other computations."""
        self.work(job, done)

    def read[T](self, job: Callable[[], T], done: Done[T]) -> None:
        """Like `work`, for bulk reads of the database. In the reader thread, if any, they do not wait for commits."""
        self.work(job, done)

    def read_for_apply[T](self, job: Callable[[], T], done: Done[T]) -> None:
        """Like `read`, for a job that writes wait for. It does not queue behind the jobs of `read`."""
        self.read(job, done)

    def random_bits(self, bits: int) -> int:
        """Return an integer of that many random bits."""
        raise NotImplementedError

    def fatal(self, error: BaseException) -> None:
        """Log the error and stop the member immediately. Returns only in tests."""
        raise NotImplementedError

    def report_bug(self, part: str, effect: str, error: BaseException, fields: dict[str, object]) -> None:
        """Log a bug that the supervisor has confined. On a loop that has no log, it is fatal instead of hidden."""
        del part, effect, fields
        self.fatal(error)


@mypyc_attr(allow_interpreted_subclasses=True)
class File:
    """An open file. Every failure is an OSError marked by `errors.storage_error`. Writes are complete or raise."""

    path: str

    def renamed(self, path: str) -> None:
        """Record the file's new path."""
        self.path = path

    def named(self) -> bool:
        """Return whether `path` still refers to this file."""
        raise NotImplementedError

    def unshared(self) -> bool:
        """Return whether the file is unlinked and open only here. Returns False if that cannot be determined."""
        raise NotImplementedError

    def size(self) -> int:
        """Return the file's length in bytes."""
        raise NotImplementedError

    def written_size(self) -> int:
        """Return an offset after which the file has only zeros: the end of the written space if that is known."""
        return self.size()

    def read_at(self, length: int, offset: int) -> bytes:
        """Return up to `length` bytes from `offset`; fewer only at the end of the file."""
        raise NotImplementedError

    def write_at(self, data: bytes, offset: int) -> None:
        """Write all of `data` at `offset`."""
        raise NotImplementedError

    def write_parts(self, parts: list[bytes | memoryview], size: int, offset: int) -> None:  # noqa: ARG002
        """Like `write_at`, for consecutive parts of `size` bytes in total."""
        self.write_at(b"".join(parts), offset)

    def sync(self) -> None:
        """Make the file's data and length durable (fdatasync). An error means that unsynced data may be gone."""
        raise NotImplementedError

    def write_behind(self) -> None:
        """Start writing the data so far to the disk, so that no later fsync takes long. It need not become durable."""
        self.sync()

    def allocate(self, length: int) -> None:
        """Reserve space so that the file is at least `length` bytes long; new bytes read as zero."""
        raise NotImplementedError

    def truncate(self, length: int) -> None:
        """Set the file's length."""
        raise NotImplementedError

    def lock(self, kind: int, wait: bool) -> bool:
        """Take an exclusive lock: LOCK_FLOCK as bbolt does, or LOCK_OFD as etcd's WAL does. False if it is taken."""
        raise NotImplementedError

    def inherit(self, kind: int) -> bool:
        """Like `lock`, but wait a few seconds for an exiting process to release the lock."""
        return self.lock(kind, wait=False)

    def map(self) -> memoryview:
        """Return a read-only view of the whole file that shows later writes within its length. Old views stay valid."""
        raise NotImplementedError

    def cached(self, offset: int, length: int) -> bytes:  # noqa: ARG002
        """Return a byte for each memory page of a part of the view: 0 if reading it would wait for the disk.

        The result is shorter if that is not known. This does not block.
        """
        return b""

    def prefetch(self, extents: list[tuple[int, int]]) -> None:
        """Try to read parts (offset, length) into the page cache. This is advice, so it reports no errors."""

    def advise_random(self) -> None:
        """From now on, let a page fault in a view read only its own page, if the file is too large to stay cached."""

    def drop_cache(self) -> None:
        """Remove the file's durable pages from the page cache, because they will not be read soon."""

    def evict_map(self) -> None:
        """Stop counting the mapped pages as resident memory until they are read again. Views stay valid."""

    def close(self) -> None:
        """Close and unlock."""
        raise NotImplementedError


WRITE_BEHIND_BYTES = 4 << 20  # between calls of `File.write_behind`: fsyncs of the WAL may queue after that much

LOCK_FLOCK = 1
LOCK_OFD = 2
LOCK_FLOCK_SHARED = 3


@mypyc_attr(allow_interpreted_subclasses=True)
class Disk:
    """A file system. Paths are '/'-joined strings. Every failure is an OSError marked by `errors.storage_error`."""

    def open(self, path: str, create: bool = False, read_only: bool = False, mode: int = 0o600) -> File:
        """Open a file. With `create`, create it if it does not exist."""
        raise NotImplementedError

    def read(self, path: str) -> bytes:
        """Return the contents of a file."""
        file = self.open(path, read_only=True)
        try:
            return file.read_at(file.size(), 0)
        finally:
            file.close()

    def make_dirs(self, path: str, mode: int = 0o700) -> None:
        """Create the directory and any missing parents."""
        raise NotImplementedError

    def list_dir(self, path: str) -> list[str]:
        """Return the sorted names in a directory."""
        raise NotImplementedError

    def exists(self, path: str) -> bool:
        """Return whether a file or directory exists."""
        raise NotImplementedError

    def is_mount_or_link(self, path: str) -> bool:  # noqa: ARG002
        """Return whether a path is a mount point or a symlink. Such a directory must not be renamed or replaced."""
        return False

    def mode(self, path: str) -> int:
        """Return the permission bits, without the setuid, setgid and sticky bits."""
        raise NotImplementedError

    def free_space(self, path: str) -> int:
        """Return how many bytes may still be written to the file system of a file or directory."""
        raise NotImplementedError

    def rename(self, old: str, new: str) -> None:
        """Replace `new` by `old` atomically. Durable only after `sync_dir` of the parent."""
        raise NotImplementedError

    def remove(self, path: str) -> None:
        """Remove a file."""
        raise NotImplementedError

    def remove_tree(self, path: str) -> None:
        """Remove a directory and its contents. Does nothing if it does not exist."""
        raise NotImplementedError

    def sync_dir(self, path: str) -> None:
        """Make the names in a directory durable."""
        raise NotImplementedError


class Moment:
    """A timestamp as a log field. It is formatted like the timestamp of the line itself."""

    def __init__(self, time_ns: int) -> None:
        self.time_ns = time_ns


@mypyc_attr(allow_interpreted_subclasses=True)
class Log:
    """The server log. `fields` keep their order; durations are given as etcd prints them ("1.5s").

    `caller` is a directory and a file name. A line that etcd also writes names etcd's Go file, such as
    "etcdserver/server.go". Any other line names the closest Go file, or the Python module that writes it.

    A field may be any object that defines `__str__`, which is called only if the line is written.
    """

    def debug(self, caller: str, msg: str, **fields: object) -> None:
        """Write a line at level debug."""
        raise NotImplementedError

    def info(self, caller: str, msg: str, **fields: object) -> None:
        """Write a line at level info."""
        raise NotImplementedError

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        """Write a line at level warn."""
        raise NotImplementedError

    def error(self, caller: str, msg: str, **fields: object) -> None:
        """Write a line at level error."""
        raise NotImplementedError

    def flush(self) -> None:
        """Write the lines that are still queued, because the process is about to exit."""


@mypyc_attr(allow_interpreted_subclasses=True)
class NullLog(Log):
    """A log that drops everything."""

    def debug(self, caller: str, msg: str, **fields: object) -> None:
        """Drop the line."""

    def info(self, caller: str, msg: str, **fields: object) -> None:
        """Drop the line."""

    def warn(self, caller: str, msg: str, **fields: object) -> None:
        """Drop the line."""

    def error(self, caller: str, msg: str, **fields: object) -> None:
        """Drop the line."""
