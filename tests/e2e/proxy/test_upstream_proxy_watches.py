"""Clients lose no watch events when upstream's `etcd grpc-proxy` runs in front of a Quorate or upstream member.

The proxy merges watches of the same range. It assumes that a watch has received all events up to the revision in the
last response header. If a member reports a revision before sending all events up to it, the proxy skips those events.
"""

import random
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.compat.differential.watch_clients import Connection, Received, put, unrelated_puts
from tests.e2e.proxy.commands import Proxy
from tests.support.oracle import Member

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

# Keep the number of events small. If a watch has to catch up on more than 1,000 revisions with events, upstream etcd
# itself reports header revisions that are ahead of the events it has sent.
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
def test_watches_from_current_and_past_revisions_lose_no_events(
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

        # First create two watches from the current revision (start_revision 0), so that the proxy can merge the watches
        # from past revisions into them.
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
