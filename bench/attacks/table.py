"""Measures a client's latency while others send expensive or malformed requests, for Quorate and upstream etcd.

    python -m bench.attacks.table [--keys 150000] [--seconds 5] [--reader-seconds 15]
        [--kind quorate --kind upstream] [ROW ...]

A probe puts a small key every 5 ms through the JSON gateway, on its own connection. Meanwhile a separate process
repeats the row's load for --seconds. The table shows the probe's latency, the member's memory growth, and whether the
leader changed.

A second table has the rows of bench/attacks/slow_readers.py: slow and stalled watchers of one 150 MB revision.
A third, which the name `floods` selects, has the default rows of bench/floods.py: floods of writes on three members.
"""

import argparse
import base64
import http.client
import json
import multiprocessing
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import grpc
import psutil

from bench import floods
from bench.attacks import slow_readers
from bench.settings import tuned
from quorate.proto import rpc_pb2 as pb
from quorate.proto.v3election_pb2 import LeaderRequest
from quorate.wire import frames
from tests.e2e.attacks.rig import KV, MB, OPTIONS, RawConnection, call
from tests.support import rpc
from tests.support.oracle import KIND_NAMES, Member

PROBE_EVERY_S = 0.005
LEADERS = "etcd_server_leader_changes_seen_total"
VALUE_BYTES = 200
ALL = pb.RangeRequest(key=b"/list/", range_end=b"/list0")
LARGE_PUT = pb.PutRequest(key=b"lead/1", value=b"v" * 1_000_000)


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def post(port: int, path: str, body: object, timeout_s: float = 120) -> int:
    """Send a request to the JSON gateway, read the whole response, and return its size."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout_s)
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    connection.request("POST", path, data, {"Content-Type": "application/json"})
    size = 0
    answer = connection.getresponse()
    while part := answer.read(1 << 20):
        size += len(part)
    connection.close()
    return size


def unary(port: int, method: str, request: object, timeout_s: float = 120) -> None:
    """Make a unary gRPC call on a new connection."""
    with grpc.insecure_channel(f"127.0.0.1:{port}", options=OPTIONS) as channel:
        rpc.unary(channel, method)(request, timeout=timeout_s)


def concurrently(count: int, act: Callable[[], object]) -> None:
    """Run `act` in `count` threads, and wait for them."""
    threads = [threading.Thread(target=act) for _ in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


EVERYTHING = {"key": b64(ALL.key), "range_end": b64(ALL.range_end)}


class Ports(NamedTuple):
    """A member's client ports. They differ only for etcd."""

    grpc: int
    http: int


def nothing(_: Ports) -> None:
    time.sleep(1)


def lists_in_a_transaction(ports: Ports) -> None:
    keys_only = {"request_range": {**EVERYTHING, "keys_only": True}}
    post(ports.http, "/v3/kv/txn", {"success": [keys_only] * 8})


def lists_as_json(ports: Ports) -> None:
    concurrently(2, lambda: post(ports.http, "/v3/kv/range", EVERYTHING))


def lists(ports: Ports) -> None:
    concurrently(2, lambda: unary(ports.grpc, "KV/Range", ALL))


def sorted_range(ports: Ports) -> None:
    unary(ports.grpc, "KV/Range", pb.RangeRequest(key=ALL.key, range_end=ALL.range_end, sort_target=4, limit=10))


def numbers(ports: Ports) -> None:
    post(ports.http, "/v3/kv/put", b'{"key":[' + b"1," * 700_000 + b"1]}")


def dribbled_put(ports: Ports) -> None:
    body = json.dumps({"key": b64(b"dribble"), "value": b64(b"v" * 1_000_000)}).encode()
    client = RawConnection(ports.http, b"POST /v3/kv/put HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n" % len(body))
    for at in range(0, len(body), 1000):
        client.send(body[at : at + 1000])
    client.read()
    client.close()


def unread_ranges(ports: Ports) -> None:
    clients = [RawConnection(ports.grpc, receive_buffer=4096) for _ in range(12)]
    for client in clients:
        client.send(frames.window_update(0, 1 << 30) + call(1, KV + b"Range", ALL.SerializeToString()))
    time.sleep(3)
    for client in clients:
        client.close()


def wrong_logins(ports: Ports) -> None:
    request = pb.AuthenticateRequest(name="nobody", password="wrong").SerializeToString()
    client = RawConnection(ports.grpc)
    for number in range(1000):
        client.send(call(2 * number + 1, b"/etcdserverpb.Auth/Authenticate", request))
    time.sleep(1)
    client.close()


def deletion(ports: Ports) -> None:
    with grpc.insecure_channel(f"127.0.0.1:{ports.grpc}", options=OPTIONS) as channel:
        txn = rpc.unary(channel, "KV/Txn")
        for number in range(0, 50_000, 100):
            puts = [pb.PutRequest(key=b"/gone/%06d" % key, value=b"v") for key in range(number, number + 100)]
            txn(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]), timeout=60)
    unary(ports.grpc, "KV/DeleteRange", pb.DeleteRangeRequest(key=b"/gone/", range_end=b"/gone0"))


def hashes(ports: Ports) -> None:
    concurrently(3, lambda: unary(ports.grpc, "Maintenance/HashKV", pb.HashKVRequest()))


def unread_streams(ports: Ports, path: bytes, request: bytes) -> None:
    client = RawConnection(ports.grpc)
    for number in range(1000):
        client.send(call(2 * number + 1, path, request))
    unary(ports.grpc, "KV/Put", LARGE_PUT)
    client.close()


def observers(ports: Ports) -> None:
    unread_streams(ports, b"/v3electionpb.Election/Observe", LeaderRequest(name=b"lead").SerializeToString())


def snapshots(ports: Ports) -> None:
    unread_streams(ports, b"/etcdserverpb.Maintenance/Snapshot", b"")


def json_watchers(ports: Ports) -> None:
    body = json.dumps({"create_request": {"key": b64(LARGE_PUT.key)}}).encode()
    head = b"POST /v3/watch HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n" % len(body)
    clients = [RawConnection(ports.http, head + body) for _ in range(100)]
    for client in clients:
        client.socket.recv(1)
    unary(ports.grpc, "KV/Put", LARGE_PUT)
    for client in clients:
        client.close()


ROWS: dict[str, tuple[str, Callable[[Ports], None]]] = {
    "nothing": ("no other load", nothing),
    "txn": ("1 transaction with 8 keys-only ranges over all keys (JSON)", lists_in_a_transaction),
    "json": ("2 concurrent ranges over all keys (JSON)", lists_as_json),
    "lists": ("2 concurrent ranges over all keys (gRPC)", lists),
    "sort": ("range over all keys, sorted by value, limit 10", sorted_range),
    "numbers": ("malformed put with a 1.4 MB array of numbers (JSON)", numbers),
    "dribble": ("1 MB put sent in 1 kB pieces (JSON)", dribbled_put),
    "unread": ("12 clients that request all keys and never read", unread_ranges),
    "logins": ("1,000 concurrent failed logins", wrong_logins),
    "delete": ("50,000 keys written, then deleted by prefix", deletion),
    "hash": ("3 concurrent HashKV calls", hashes),
    "observe": ("1,000 election observers that never read, 1 MB value", observers),
    "snapshots": ("1,000 snapshot streams that are never read", snapshots),
    "watchers": ("100 watchers of a 1 MB value (JSON)", json_watchers),
}


class Probe:
    """A client that puts a small key every 5 ms and records the latencies."""

    def __init__(self, port: int) -> None:
        self.latencies_ms: list[float] = []
        self._port = port
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._work)

    def __enter__(self) -> Probe:
        self._thread.start()
        return self

    def _work(self) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=120)
        body = json.dumps({"key": b64(b"probe"), "value": b64(b"v")})
        while not self._over.is_set():
            began = time.perf_counter()
            connection.request("POST", "/v3/kv/put", body)
            connection.getresponse().read()
            took = time.perf_counter() - began
            self.latencies_ms.append(took * 1000)
            time.sleep(max(0.0, PROBE_EVERY_S - took))
        connection.close()

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    def at(self, share: float) -> float:
        """Return a latency quantile in milliseconds, for example p99 for 0.99."""
        ordered = sorted(self.latencies_ms)
        return ordered[min(len(ordered) - 1, int(share * len(ordered)))]


def fill(member: Member, keys: int, value_bytes: int = VALUE_BYTES) -> None:
    """Write the keys that the range requests read."""
    with grpc.insecure_channel(member.endpoint, options=OPTIONS) as channel:
        txn = rpc.unary(channel, "KV/Txn")
        for first in range(0, keys, 100):
            puts = [
                pb.PutRequest(key=b"/list/%08d" % key, value=b"v" * value_bytes) for key in range(first, first + 100)
            ]
            txn(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]), timeout=60)


def repeat(row: str, ports: Ports, seconds: float) -> None:
    """Send the requests of one benchmark scenario repeatedly for `seconds`."""
    act = ROWS[row][1]
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with suppress(grpc.RpcError, OSError, http.client.HTTPException):
            act(ports)


def measure(member: Member, row: str, seconds: float) -> tuple[Probe, float, bool]:
    """Run one benchmark scenario. Return the latency probe, the memory growth in MB, and whether the leader changed."""
    assert member.process is not None
    process = psutil.Process(member.process.pid)
    base, peak, before = process.memory_info().rss, 0, member.metric(LEADERS)
    ports = Ports(member.client_port, member.http_port)
    attacker = multiprocessing.get_context("spawn").Process(target=repeat, args=(row, ports, seconds))
    with Probe(member.http_port) as probe:
        time.sleep(0.2)
        attacker.start()
        while attacker.is_alive():
            peak = max(peak, process.memory_info().rss)
            attacker.join(0.05)
        time.sleep(0.3)
    return probe, max(0, peak - base) / MB, member.metric(LEADERS) != before


def print_table(rows: list[str], kinds: list[str], keys: int, seconds: float) -> None:
    print("| concurrent load | server | put p50 ms | put p99 ms | put worst ms | memory growth MB | leader |")
    print("|---|---|---|---|---|---|---|")
    for kind in kinds:
        member = tuned(Member(kind))
        try:
            member.start()
            fill(member, keys)
            for name in rows:
                probe, grown, changed = measure(member, name, seconds)
                waits = f"{probe.at(0.5):.1f} | {probe.at(0.99):.1f} | {max(probe.latencies_ms):.0f}"
                leader = "changed" if changed else "unchanged"
                print(f"| {ROWS[name][0]} | {KIND_NAMES[kind]} | {waits} | {grown:.0f} | {leader} |", flush=True)
        finally:
            member.close()


def main() -> None:
    """Print the tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=150_000, help="number of keys for the first table")
    parser.add_argument("--seconds", type=float, default=5, help="duration of each row of the first and third table")
    parser.add_argument("--reader-seconds", type=float, default=15, help="duration of each row of the second table")
    parser.add_argument(
        "--kind", action="append", choices=["quorate", "upstream"], help="the server to measure; default: both"
    )
    every_row = [*ROWS, *slow_readers.ROWS, "floods"]
    parser.add_argument("rows", nargs="*", choices=[*every_row, []], help="default: all rows")
    chosen = parser.parse_args()
    kinds, names = chosen.kind or ["quorate", "upstream"], chosen.rows or every_row
    if rows := [name for name in names if name in ROWS]:
        print_table(rows, kinds, chosen.keys, chosen.seconds)
        print()
    if rows := [name for name in names if name in slow_readers.ROWS]:
        slow_readers.print_table(rows, kinds, chosen.reader_seconds)
        print()
    if "floods" in names and not floods.print_table(floods.select([]), kinds, chosen.seconds):
        sys.exit(1)


if __name__ == "__main__":
    main()
