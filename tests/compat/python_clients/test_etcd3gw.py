"""OpenStack's etcd3gw library watches large values through the JSON gateway of Quorate and of upstream etcd.

etcd3gw parses each HTTP chunk as one JSON message. If a message is split over chunks, its watch ends without an error.
"""

import base64
import queue
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from etcd3gw.client import Etcd3Client
from etcd3gw.watch import Watcher

from tests.support.oracle import Member

pytestmark = pytest.mark.process

TIMEOUT_S = 20


@pytest.fixture
def gateway(member: Member) -> Iterator[Etcd3Client]:
    client = Etcd3Client("127.0.0.1", member.client_port, timeout=TIMEOUT_S)
    client.session.trust_env = False  # ignore HTTP proxy settings
    with client.session:
        yield client


@contextmanager
def watching(gateway: Etcd3Client, prefix: str, **options: Any) -> Iterator[Callable[[int], list[Any]]]:
    """Watch a prefix that ends with "/". Yield a function that waits for a number of events and returns them."""
    events: queue.Queue[Any] = queue.Queue()

    def take(count: int) -> list[Any]:
        taken = []
        try:
            while len(taken) < count:
                taken.append(events.get(timeout=TIMEOUT_S))
        except queue.Empty:
            pytest.fail(f"the watch stopped after {len(taken)} of {count} events")
        return taken

    # Use Watcher directly instead of `Etcd3Client.watch`, whose iterator would block forever if an event is lost.
    watcher = Watcher(gateway, prefix, events.put, range_end=prefix[:-1] + "0", **options)
    try:
        yield take
        gateway.put(prefix + "end", "v")
        assert take(1)[0]["kv"]["key"] == f"{prefix}end".encode(), "the watch must continue, without repeated events"
    finally:
        watcher.stop()


def put_all(gateway: Etcd3Client, values: dict[bytes, bytes]) -> int:
    """Put the values in one transaction, and return its revision."""
    puts = [
        {"request_put": {"key": base64.b64encode(key).decode(), "value": base64.b64encode(value).decode()}}
        for key, value in values.items()
    ]
    return int(gateway.transaction({"success": puts})["header"]["revision"])


def pairs(events: list[Any]) -> list[tuple[bytes, bytes]]:
    return [(event["kv"]["key"], event["kv"]["value"]) for event in events]


@pytest.mark.tier("ci")
@pytest.mark.parametrize("size", [50_000, 1_000_000])
def test_watch_receives_large_values(gateway: Etcd3Client, size: int) -> None:
    rng = random.Random(size)
    values = {b"large-%d/%d" % (size, number): rng.randbytes(size) for number in range(3)}
    with watching(gateway, f"large-{size}/") as take:
        for key, value in values.items():
            gateway.put(key, value)
        assert pairs(take(len(values))) == list(values.items())


def test_watch_receives_many_events_of_one_revision(gateway: Etcd3Client) -> None:
    values = {b"txn/%03d" % number: b"%04d" % number * 500 for number in range(120)}
    with watching(gateway, "txn/") as take:
        put_all(gateway, values)
        assert pairs(take(len(values))) == list(values.items())


@pytest.mark.tier("ci")
def test_watch_receives_many_events_of_past_revisions(gateway: Etcd3Client) -> None:
    batches = [{b"past/%d-%02d" % (batch, number): b"small" for number in range(100)} for batch in range(10)]
    revisions = [put_all(gateway, batch) for batch in batches]
    with watching(gateway, "past/", start_revision=revisions[0]) as take:
        assert pairs(take(1000)) == [pair for batch in batches for pair in batch.items()]


@pytest.mark.tier("ci")
@pytest.mark.parametrize("fragment", [False, True])
def test_watch_receives_previous_values_of_a_deleted_prefix(gateway: Etcd3Client, fragment: bool) -> None:
    prefix, rng = f"deleted-{fragment}/", random.Random(0)
    values = {f"{prefix}{number}".encode(): rng.randbytes(1_000_000) for number in range(5)}
    for key, value in values.items():
        gateway.put(key, value)
    with watching(gateway, prefix, prev_kv=True, fragment=fragment) as take:
        gateway.delete_prefix(prefix)
        events = take(len(values))
        assert {event["type"] for event in events} == {"DELETE"}
        previous = [(event["kv"]["key"], base64.b64decode(event["prev_kv"]["value"])) for event in events]
        assert previous == list(values.items())
