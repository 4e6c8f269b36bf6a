"""Reads a metric of a proxy, and the events of a watch."""

import urllib.request

from quorate.client.blocking import BlockingWatcher


def metric(port: int, name: str, path: str = "/proxy/metrics") -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as answer:
        for line in answer.read().decode().splitlines():
            if line.startswith(name + " "):
                return float(line.split()[1])
    raise AssertionError(name)


def values(watch: BlockingWatcher, count: int) -> list[str]:
    """Return the values of the next events."""
    found: list[str] = []
    while len(found) < count:
        batch = watch.next(20)
        assert batch is not None
        found += [event.kv.value.decode() for event in batch.events]
    return found
