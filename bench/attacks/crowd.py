"""Measures one client's write latency (the probe) while many other clients list all keys.

    python -m bench.attacks.crowd [--members 1] [--clients 100] [--keys 300000] [--value 1000] [--minutes 0]

Every client must receive the complete list. With --minutes, the clients repeat the request for that long. The output is
the amount read, the probe's latency, the memory of the largest member, and the number of leader changes.
"""

import argparse
import selectors
import time

import psutil

from bench.attacks.table import ALL, LEADERS, Probe, fill
from quorate.wire import frames
from tests.e2e.attacks.rig import KV, MB, RawConnection, call
from tests.support.cluster import cluster

WINDOW = (1 << 31) - 1
# Stay well below HTTP/2's maximum window size. The client's window updates also count frame headers, so the window
# grows a little with each response.
CONNECTION_WINDOW = 1 << 30
HEAD = 9  # size of an HTTP/2 frame header


class Lister:
    """A client that requests all keys, and reads the response as fast as it can."""

    def __init__(self, port: int) -> None:
        self.raw = RawConnection(port)
        self.raw.send(
            frames.settings_frame([(frames.SET_INITIAL_WINDOW_SIZE, WINDOW)])
            + frames.window_update(0, CONNECTION_WINDOW - frames.DEFAULT_WINDOW)
        )
        self.raw.socket.setblocking(False)
        self.stream = 1
        self.read = 0  # bytes received of the current response
        self.lists = 0
        self._head = b""
        self._rest = 0

    def request(self) -> None:
        """Request all keys, and replenish the connection's flow-control window by the bytes read so far."""
        grant = frames.window_update(0, self.read) if self.read else b""
        self.read = 0
        self.raw.send(grant + call(self.stream, KV + b"Range", ALL.SerializeToString()))
        self.raw.socket.setblocking(False)
        self.stream += 2

    def receive(self, buffer: bytearray) -> bool:
        """Read the available data. Return True when the response is complete."""
        size = self.raw.socket.recv_into(buffer)
        assert size, f"the connection was closed after {self.read} bytes"
        self.read += size
        at = self._rest  # skip the rest of a partly received frame
        ended = False
        while at < size:
            head = self._head + bytes(buffer[at : at + HEAD - len(self._head)])
            at += len(head) - len(self._head)
            self._head = head
            if len(head) < HEAD:
                break
            assert head[3] not in (frames.RST_STREAM, frames.GOAWAY), "refused"
            ended = ended or (head[3] == frames.HEADERS and head[4] & frames.FLAG_END_STREAM != 0)
            at += int.from_bytes(head[:3], "big")
            self._head = b""
        self._rest = at - size
        self.lists += ended
        return ended


def main() -> None:
    """Run the load and print the results."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", default="quorate")
    parser.add_argument("--members", type=int, default=1)
    parser.add_argument("--clients", type=int, default=100)
    parser.add_argument("--keys", type=int, default=300_000)
    parser.add_argument("--value", type=int, default=1000)
    parser.add_argument("--minutes", type=float, default=0)
    chosen = parser.parse_args()
    with cluster([chosen.kind] * chosen.members) as running:
        members = running.members
        fill(members[0], chosen.keys, chosen.value)
        processes = [psutil.Process(member.process.pid) for member in members if member.process is not None]
        before = [member.metric(LEADERS) for member in members]
        listers = [Lister(members[number % len(members)].client_port) for number in range(chosen.clients)]
        buffer = bytearray(1 << 20)
        read, peak, began = 0, 0, time.monotonic()
        with Probe(members[0].client_port) as probe, selectors.DefaultSelector() as selector:
            for lister in listers:
                selector.register(lister.raw.socket, selectors.EVENT_READ, lister)
                lister.request()
            checked = began
            while selector.get_map():
                for key, _ in selector.select(1):
                    lister = key.data
                    if not lister.receive(buffer):
                        continue
                    read += lister.read
                    if time.monotonic() - began < chosen.minutes * 60:
                        lister.request()
                    else:
                        selector.unregister(lister.raw.socket)
                if time.monotonic() - checked > 0.2:
                    checked = time.monotonic()
                    peak = max(peak, *[process.memory_info().rss for process in processes])
        changes = sum(member.metric(LEADERS) - seen for member, seen in zip(members, before, strict=True))
        print(
            f"{chosen.kind}, {chosen.members} members: {chosen.clients} clients read {read / 1e9:.1f} GB in "
            f"{sum(lister.lists for lister in listers)} lists, {time.monotonic() - began:.0f} s; probe p50 "
            f"{probe.at(0.5):.0f} ms, p99 {probe.at(0.99):.0f} ms, worst {max(probe.latencies_ms):.0f} ms; memory "
            f"{peak / MB:.0f} MB; leader changes seen {changes:.0f}"
        )
        for lister in listers:
            lister.raw.close()


if __name__ == "__main__":
    main()
