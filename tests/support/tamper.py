"""Makes a running server's data diverge."""

from quorate.mvcc.revision import main_of
from quorate.proto.kv_pb2 import KeyValue
from quorate.server.core import Server
from quorate.storage.schema import KEY


def tamper(server: Server, rev: int, value: bytes = b"tampered") -> None:
    """Corrupt the value at a revision by writing directly to the backend."""
    for revision, record in server.backend.range(KEY, b"", b"\xff" * 18):
        if main_of(revision) == rev:
            pair = KeyValue.FromString(record)
            pair.value = value
            server.backend.put(KEY, revision, pair.SerializeToString())
            return
    raise AssertionError(f"no revision {rev}")
