"""Starts a storage backend on a simulated disk, commits it, and reads it back."""

from quorate.interfaces import Log, NullLog
from quorate.storage.backend import Backend, BackendOptions
from quorate.storage.bolt.db import Db
from quorate.storage.schema import BUCKETS
from quorate.storage.view import ReadView
from tests.support.fakes.disk import SimDisk
from tests.support.fakes.loop import FakeLoop

LOG = NullLog()


def rev(main: int, sub: int = 0) -> bytes:
    return main.to_bytes(8, "big") + b"_" + sub.to_bytes(8, "big")


def start(disk: SimDisk, loop: FakeLoop, options: BackendOptions | None = None, log: Log = LOG) -> Backend:
    disk.make_dirs("d")
    backend = Backend(loop, disk, "d/db", log, options)
    for name in BUCKETS:
        backend.create_bucket(name)
    return backend


def committed(backend: Backend, loop: FakeLoop) -> None:
    done: list[int] = []
    backend.commit(lambda: done.append(1))
    loop.settle()
    assert done


def check(disk: SimDisk, path: str = "d/db") -> None:
    db = Db.open(disk, path, LOG, read_only=True)
    assert list(db.check()) == []
    db.close()


def dump(view: ReadView) -> dict[bytes, dict[bytes, bytes]]:
    return {name: dict(view.range(name, b"", b"")) for name in view.buckets()}


def view_of(backend: Backend, loop: FakeLoop) -> ReadView:
    views: list[ReadView] = []
    backend.read_view(views.append)
    loop.settle()
    return views[0]
