"""etcdctl formats a long response in linear time: it does not copy all earlier output for each item."""

import pytest

from quorate.cli.etcdctl.context import make_printer
from quorate.cli.etcdctl.printers import simple
from quorate.proto import kv_pb2, rpc_pb2


class Part(bytes):
    """A piece of output that fails the test if it is appended with `+`, which copies the earlier output."""

    def __radd__(self, before: bytes) -> bytes:
        raise AssertionError("copied")


def test_printing_watch_events_does_not_copy_output_for_each_event(monkeypatch: pytest.MonkeyPatch) -> None:
    written: list[bytes] = []
    monkeypatch.setattr(simple, "write", written.append)
    printer = make_printer("simple", False)
    assert isinstance(printer, simple.SimplePrinter)
    monkeypatch.setattr(printer, "pair", lambda kv: Part(kv.key + b"\n"))
    event = kv_pb2.Event(type=kv_pb2.Event.DELETE, kv=kv_pb2.KeyValue(key=b"k"), prev_kv=kv_pb2.KeyValue(key=b"p"))
    printer.show("watch", rpc_pb2.WatchResponse(events=[event] * 3))
    assert written == [b"DELETE\np\nk\n" * 3]
