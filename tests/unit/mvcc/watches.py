"""Describes watches and compacts a store, for comparison with the reference model."""

from tests.unit.mvcc.fakes import Buckets, FakeBackend, Member, ParsedEvent
from tests.unit.mvcc.model import Model


class WatchSpec:
    """The parameters of one watch, from which its expected events are computed."""

    def __init__(self, key: bytes, end: bytes, first: int, prev_kv: bool, filters: set[int]) -> None:
        self.key = key
        self.end = end
        self.first = first
        self.prev_kv = prev_kv
        self.filters = filters

    def expected(self, model: Model) -> list[ParsedEvent]:
        hidden = {0: "put", 1: "delete"}
        kinds = {hidden[number] for number in self.filters if number in hidden}
        return [
            (kind, kv, prev if self.prev_kv else None)
            for kind, kv, prev in model.events(self.key, self.end, self.first)
            if kind not in kinds
        ]


def compact(member: Member, model: Model, rev: int) -> None:
    """Compact the store and the model at `rev`, unless a key changed more than once in that revision.

    In that case the store, like etcd, would keep only the key's last change, but the model would still expect a watch
    event for every change.
    """
    changed = [event.key for event in model.log if event.main == rev]
    if rev > member.store.compact_rev and len(set(changed)) == len(changed):
        member.store.compact(rev, None)
        model.compact(rev)


def content(member: Member) -> Buckets:
    """Return a copy of the member's data, for use as a snapshot."""
    backend = member.store.backend
    assert isinstance(backend, FakeBackend)
    return backend.copy()
