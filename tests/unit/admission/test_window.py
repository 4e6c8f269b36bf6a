"""The window under a flood, in a model of a cluster that has a fixed delay and a limited rate."""

import random
from collections import deque

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.server.apply.window import Window

SMALLEST = 256 << 10


class Flood:
    def __init__(self, size, bytes_per_second):
        self.window, self.size = Window(SMALLEST), size
        self.entry_ns = size * SECOND // bytes_per_second
        self.now_ns = self.busy_until_ns = 0
        self.in_flight = deque()
        self.rng = random.Random(1)

    def run(self, seconds, delay_ms, shared=True, forwarded=False):
        """Return the share of the possible rate, and the highest latency in ms."""
        window, end_ns, latencies = self.window, self.now_ns + seconds * SECOND, []
        while self.now_ns < end_ns:
            while window.is_open():
                self.busy_until_ns = max(self.busy_until_ns, self.now_ns) + self.entry_ns
                delay_ns = int(delay_ms * MILLISECOND * self.rng.uniform(0.8, 1.2))
                self.in_flight.append((window.admit(self.size), self.now_ns, self.busy_until_ns + delay_ns))
            window.proposed(window.position, self.now_ns, forwarded)
            if shared:
                window.note_other_client()
            position, began_ns, applied_ns = self.in_flight.popleft()
            self.now_ns = max(self.now_ns, applied_ns)
            latencies.append((self.now_ns - began_ns) / MILLISECOND)
            if window.acknowledge(position):
                window.end_round(self.now_ns)
        return len(latencies) * self.entry_ns / (seconds * SECOND), max(latencies)


@pytest.mark.parametrize("size", [100_000, 1_000_000])
@pytest.mark.parametrize("delay_ms", [1, 10, 50, 400])
@pytest.mark.parametrize("after_s", [20, 30])
def test_flood_keeps_the_full_rate_after_the_delay_has_risen(size, delay_ms, after_s):
    flood = Flood(size, 60_000_000)
    flood.run(after_s, 1)
    flood.run(15, delay_ms)
    rate, latency_ms = flood.run(20, delay_ms)
    assert rate > 0.97
    assert latency_ms < 100 + 4 * delay_ms


def test_latency_falls_again_after_the_disk_has_recovered():
    flood = Flood(100_000, 20_000_000)
    assert flood.run(30, 100)[1] > 300
    flood.run(150, 1)
    assert flood.run(10, 1)[1] < 100


def test_follower_gets_a_larger_window_until_it_leads():
    flood = Flood(100_000, 60_000_000)
    flood.run(60, 1, forwarded=True)
    assert 60 < flood.run(5, 1, forwarded=True)[1] < 80
    flood.run(1, 1)
    assert flood.run(5, 1)[1] < 50


def test_lone_writer_gets_a_larger_window_until_another_client_appears():
    flood = Flood(100_000, 60_000_000)
    flood.run(60, 1, shared=False)
    assert 150 < flood.run(5, 1, shared=False)[1] < 200
    flood.run(1, 1)
    assert flood.run(10, 1, shared=False)[1] < 50
    assert flood.run(10, 1, shared=False)[1] > 150


def test_window_shrinks_as_soon_as_another_client_appears():
    flood = Flood(100_000, 60_000_000)
    flood.run(60, 1, shared=False)
    before = flood.window.size
    flood.window.note_other_client()
    assert flood.window.size < before / 3


def test_write_from_the_reserve_begins_no_round():
    window = Window(SMALLEST)
    first, second = window.admit(1), window.admit(1)
    window.proposed(first, 0)
    window.proposed(second, 0)
    assert window.acknowledge(first)
    window.end_round(SECOND)
    window.proposed(window.position, SECOND)
    assert not window.acknowledge(second)
