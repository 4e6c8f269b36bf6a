"""Events of a watch."""

from typing import Any

from quorate.proto import kv_pb2


class Event:
    """A change of a key. It exposes all fields of the new KeyValue, and those of the previous one as `prev_*`."""

    key: bytes
    value: bytes
    version: int
    create_revision: int
    mod_revision: int
    lease: int
    prev_value: bytes

    def __init__(self, event: kv_pb2.Event) -> None:
        self._event = event

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):  # pickle and copy look up their hooks before `_event` is set
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
        if name.startswith("prev_"):
            return getattr(self._event.prev_kv, name.removeprefix("prev_"))
        return getattr(self._event.kv, name)

    def __str__(self) -> str:
        return f"{type(self)} key={self.key!r} value={self.value!r}"


class PutEvent(Event):
    """A key was written."""


class DeleteEvent(Event):
    """A key was deleted, or its lease expired."""


def new_event(event: kv_pb2.Event) -> Event:
    return DeleteEvent(event) if event.type == kv_pb2.Event.DELETE else PutEvent(event)
