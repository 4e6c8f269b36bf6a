"""A bug in the space usage statistics. This is not in tests/unit/mvcc, whose tests also run on compiled modules."""

import pytest

from quorate.mvcc.prefix_usage import PrefixUsage
from tests.unit.mvcc.fakes import Member


@pytest.mark.parametrize("name", ["on_compaction_waiting", "_follow", "deleted"])
def test_a_bug_is_reported_leaves_no_pin_and_lets_the_compaction_finish(monkeypatch, name: str) -> None:
    member = Member()
    store, member.loop.bugs = member.store, []
    member.loop.supervisor.allow_failures(["diagnostics"])
    store.put(b"a/1", b"x", 0, False)
    usage = PrefixUsage(store)
    assert not usage.step(1000)
    store.put(b"a/1", b"xx", 0, False)
    monkeypatch.setattr(usage, name, lambda *_: 1 // 0)
    store.compact(store.current_rev, None)
    member.loop.run()
    assert (len(member.loop.bugs), len(store.pins), store.compactor.keys_deleted) == (1, 0, 1)
    monkeypatch.undo()
    assert not usage.step(1000)
    assert [(each.keys, each.size, each.history) for each in usage.levels(b"a/", 0)] == [(1, 5, 0)]
