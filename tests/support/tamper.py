"""Makes a member's data diverge."""

from quorate.interfaces import NullLog
from quorate.mvcc.revision import main_of
from quorate.proto.kv_pb2 import KeyValue
from quorate.runtime.disk import OsDisk
from quorate.server.core import Server
from quorate.storage.backend import Backend, BackendOptions
from quorate.storage.schema import KEY
from tests.support.fakes.loop import member_loop


def tamper(server: Server, rev: int, value: bytes = b"tampered") -> None:
    """Corrupt the value at a revision by writing directly to the backend."""
    for revision, record in server.backend.range(KEY, b"", b"\xff" * 18):
        if main_of(revision) == rev:
            pair = KeyValue.FromString(record)
            pair.value = value
            server.backend.put(KEY, revision, pair.SerializeToString())
            return
    raise AssertionError(f"no revision {rev}")


def change_stored_value(data_dir: str, key: bytes, value: bytes = b"tampered") -> None:
    """Change the value of a key in a stopped member's database. Its checksums stay valid."""
    loop = member_loop()
    backend = Backend(loop, OsDisk(), f"{data_dir}/member/snap/db", NullLog(), BackendOptions())
    changed = 0
    for revision, record in backend.range(KEY, b"", b"\xff" * 18):
        pair = KeyValue.FromString(record)
        if pair.key == key:
            pair.value = value
            backend.put(KEY, revision, pair.SerializeToString())
            changed += 1
    assert changed == 1
    done: list[bool] = []
    backend.commit(lambda: done.append(True))
    loop.run_until(lambda: bool(done))
    backend.close()
