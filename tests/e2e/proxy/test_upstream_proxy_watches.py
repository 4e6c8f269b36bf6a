"""Watchers lose no events behind upstream's `etcd grpc-proxy`, in front of Quorate and of upstream etcd.

The proxy merges watches of the same range. It assumes that a watch has received everything up to the revision in its
last header, so a header that is ahead of the events makes the proxy skip them.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.compat.differential.watch_clients import Connection, Received, put, unrelated_puts
from tests.e2e.proxy.commands import Proxy
from tests.support.oracle import Member

pytestmark = [pytest.mark.oracle, pytest.mark.process]

# Upstream etcd's header revisions are exact only if a watch is at most 1,000 revisions with events behind.
PAST_EVENTS, LIVE_EVENTS = 24, 24


@pytest.fixture(scope="module")
def proxy(member: Member) -> Iterator[Proxy]:
    proxy = Proxy("upstream", "grpc-proxy", f"--endpoints={member.endpoint}")
    try:
        yield proxy.wait_listening()
    finally:
        proxy.close()


@pytest.mark.parametrize(
    ("value_size", "unrelated_revisions"), [(10, 4), (300_000, 0)], ids=["sparse-history", "large-values"]
)
def test_live_and_historical_watchers_lose_no_events(
    member: Member, proxy: Proxy, value_size: int, unrelated_revisions: int
) -> None:
    prefix, rng = b"size-%d/" % value_size, random.Random(value_size)
    with ThreadPoolExecutor(16) as pool, ExitStack() as stack:
        writer = stack.enter_context(Connection(member.endpoint))
        revisions: list[int] = []
        watchers: list[tuple[int, Future[Received]]] = []

        def write() -> None:
            revisions.append(writer.write([put(b"%s%d" % (prefix, rng.randrange(4)), rng.randbytes(value_size))]))

        def watch(start_revision: int) -> None:
            connection = stack.enter_context(Connection(proxy.endpoint))
            stream = connection.watch(prefix, start_revision=start_revision, prev_kv=True)
            watchers.append((start_revision or revisions[-1] + 1, pool.submit(stream.read_through, last_revision)))

        for _ in range(PAST_EVENTS):
            for _ in range(unrelated_revisions):
                writer.write(unrelated_puts())
            write()
        last_revision = revisions[-1] + LIVE_EVENTS

        # The live watches come first, so that the proxy has a watch to merge the others into.
        for start_revision in (0, 0, revisions[PAST_EVENTS // 2], revisions[0], revisions[-1]):
            watch(start_revision)
        for number in range(LIVE_EVENTS):
            if number % 6 == 3:
                watch(rng.choice(revisions))
            write()
        assert revisions[-1] == last_revision

        direct = writer.watch(prefix, start_revision=revisions[0], prev_kv=True).read_through(last_revision).events
        assert [event.revision for event in direct] == revisions
        for first, result in watchers:
            expected = [event for event in direct if event.revision >= first]
            assert result.result().events == expected, f"watch from revision {first}"
