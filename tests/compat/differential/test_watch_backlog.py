"""A watcher with a backlog receives the same events from Quorate as from upstream etcd, and can still send requests.

Each scenario runs on a new member of each kind, so the revisions are equal.
"""

import random
from collections.abc import Callable

import grpc
import pytest

from tests.compat.differential.watch_clients import (
    CALL_TIMEOUT_S,
    DEFAULT_MESSAGE_LIMIT,
    Connection,
    Received,
    delete,
    put,
    unrelated_puts,
)
from tests.compat.members import running_single
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

PREFIX = b"job/"
LARGE_REVISION_MB = 80


def on_both[Result](scenario: Callable[[Member, Connection], Result]) -> tuple[Result, Result]:
    """Run a scenario with a member and a connection for writes. Return the results of upstream and Quorate."""

    def run(kind: str) -> Result:
        with running_single(kind) as member, Connection(member.endpoint) as writer:
            return scenario(member, writer)

    try:
        upstream = run("upstream")
    except grpc.RpcError as error:
        if error.code() != grpc.StatusCode.RESOURCE_EXHAUSTED:
            raise
        # A message exceeded the client's size limit, so retry. This happens in the rare case that upstream sends events
        # before the `created` response, because it does not fragment those events.
        upstream = run("upstream")
    return upstream, run("quorate")


def put_values(writer: Connection, count: int, size: int) -> list[int]:
    """Put values under the prefix, each in a revision of its own, and return the revisions."""
    rng = random.Random(size)
    return [writer.write([put(b"%s%03d" % (PREFIX, number), rng.randbytes(size))]) for number in range(count)]


def test_client_that_resumes_after_every_response_misses_no_event() -> None:
    def scenario(member: Member, writer: Connection) -> Received:
        revisions = []
        for number in range(6):
            revisions.append(writer.write([put(PREFIX + b"config", b"%d" % number)]))
            for _ in range(12):
                writer.write(unrelated_puts())
        received, next_revision = Received(), revisions[0]
        while next_revision <= revisions[-1]:
            with Connection(member.endpoint) as connection:
                response = connection.watch(PREFIX, start_revision=next_revision).read()
            received.add(response)
            next_revision = response.header.revision + 1
        return received

    upstream, quorate = on_both(scenario)
    assert len(upstream.events) == 6
    quorate.check(upstream.events)


@pytest.mark.tier("release")
def test_watcher_that_pauses_reading_gets_no_message_above_default_grpc_limit() -> None:
    def scenario(member: Member, writer: Connection) -> Received:
        with Connection(member.endpoint, DEFAULT_MESSAGE_LIMIT) as connection:
            stream = connection.watch(PREFIX)
            # Write only 60 revisions. Once 128 responses are queued for a stream, upstream merges further revisions
            # into one message, which could exceed the client's size limit.
            return stream.read_through(put_values(writer, 60, 300_000)[-1])

    upstream, quorate = on_both(scenario)
    quorate.check(upstream.events)


@pytest.mark.tier("release")
def test_watch_of_past_revisions_gets_no_message_above_default_grpc_limit() -> None:
    """Quorate keeps each message, including its previous values (`prev_kv`), within gRPC's default size limit.

    Upstream merges past revisions into larger messages, so the test connects to upstream without a size limit.
    """

    def scenario(member: Member, writer: Connection) -> Received:
        revisions = [revision for size in (1_400_000, 1_300_000, 100_000) for revision in put_values(writer, 6, size)]
        with Connection(member.endpoint, DEFAULT_MESSAGE_LIMIT if member.kind == "quorate" else -1) as connection:
            return connection.watch(PREFIX, start_revision=revisions[0], prev_kv=True).read_through(revisions[-1])

    upstream, quorate = on_both(scenario)
    quorate.check(upstream.events)


@pytest.mark.tier("release")
def test_get_is_answered_while_watch_is_receiving_fragments_of_large_revision() -> None:
    def read_with_gets(connection: Connection, revision: int) -> Received:
        received = Received()
        while received.last_revision < revision:
            received.add(connection.streams[0].read())
            assert connection.get(b"settings").kvs[0].value == b"v"
        return received

    def scenario(member: Member, writer: Connection) -> dict[str, Received]:
        writer.write([put(b"settings")])
        put_values(writer, LARGE_REVISION_MB, 1_000_000)
        with (
            Connection(member.endpoint, DEFAULT_MESSAGE_LIMIT) as live,
            Connection(member.endpoint, DEFAULT_MESSAGE_LIMIT) as past,
        ):
            live.watch(PREFIX, prev_kv=True, fragment=True)
            revision = writer.write([delete(PREFIX)])
            past.watch(PREFIX, prev_kv=True, fragment=True, start_revision=revision)
            return {"live": read_with_gets(live, revision), "past": read_with_gets(past, revision)}

    upstream, quorate = on_both(scenario)
    for name, expected in upstream.items():
        assert len(expected.events) == LARGE_REVISION_MB
        quorate[name].check(expected.events, name)


@pytest.mark.tier("release")
@pytest.mark.parametrize("backlog", ["many revisions", "one large revision"])
def test_cancel_and_create_are_handled_while_the_stream_has_a_backlog(backlog: str) -> None:
    old_id, new_id = 1, 2

    def scenario(member: Member, writer: Connection) -> tuple[Received, Received, Received]:
        old, new = Received(), Received()
        if backlog == "one large revision":
            put_values(writer, LARGE_REVISION_MB, 1_000_000)
        with Connection(member.endpoint) as connection:
            stream = connection.watch(PREFIX, watch_id=old_id, prev_kv=True, fragment=True)
            revisions = (
                put_values(writer, 40, 500_000) if backlog == "many revisions" else [writer.write([delete(PREFIX)])]
            )
            old.add(stream.read())

            # The client has stopped reading responses, so use the member's watcher count metric to see when each
            # request has been handled.
            stream.cancel(old_id)
            until(lambda: member.watchers() == 0, CALL_TIMEOUT_S, f"{member.kind}: the cancel request was not handled")
            stream.create(b"next/", watch_id=new_id)
            until(lambda: member.watchers() == 1, CALL_TIMEOUT_S, f"{member.kind}: the create request was not handled")
            connection.write([put(b"next/1"), put(PREFIX + b"after-cancel")])
            last = connection.write([put(b"next/2")])

            while not (response := stream.read()).canceled:
                assert response.watch_id == old_id
                old.add(response)
            assert response.watch_id == old_id
            response = stream.read()
            assert (response.watch_id, response.created) == (new_id, True)
            while new.last_revision < last:
                response = stream.read()
                assert response.watch_id == new_id
                new.add(response)
        complete = writer.watch(PREFIX, start_revision=revisions[0], prev_kv=True, fragment=True)
        before_cancel = complete.read_through(revisions[-1])
        before_cancel.events = [event for event in before_cancel.events if event.revision <= revisions[-1]]
        return before_cancel, old, new

    (before_cancel, _, upstream_new), (_, old, new) = on_both(scenario)
    # A canceled watch may receive only the first part of its pending events, but that part must have no gaps.
    delivered = old.events + old.fragments
    assert delivered == before_cancel.events[: len(delivered)]
    old.check_headers(before_cancel.events, "canceled watch")
    assert [event.key for event in upstream_new.events] == [b"next/1", b"next/2"]
    new.check(upstream_new.events, "new watch")
