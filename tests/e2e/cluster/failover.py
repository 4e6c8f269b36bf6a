"""Measures how long a cluster cannot write after its leader is killed, in election timeouts.

    python -m tests.e2e.cluster.failover --kind quorate --members 3 --kills 20

In each round, clients send a put to every follower every 10 ms, and the leader gets SIGKILL. The outage ends when the
first put sent after the kill is acknowledged. The killed member is then restarted. Results depend on the machine's
load, so compare Quorate and etcd only in consecutive runs.
"""

from __future__ import annotations

import argparse
import random
import statistics
import threading
import time

import grpc

from quorate.proto.rpc_pb2 import PutRequest
from tests.e2e.cluster.harness import Cluster
from tests.support.oracle import KIND_NAMES, Member
from tests.support.rpc import unary
from tests.support.waiting import until

ELECTION_S = 1.0
PUT_INTERVAL_S = 0.01


class PutSender(threading.Thread):
    """Sends a put to one member every 10 ms, without waiting for the responses."""

    def __init__(self, member: Member) -> None:
        super().__init__(daemon=True)
        self.member = member
        self.stopped = threading.Event()
        self.done: list[tuple[float, float]] = []  # the times at which each put was sent and acknowledged

    def run(self) -> None:
        with grpc.insecure_channel(self.member.endpoint) as channel:
            put = unary(channel, "KV/Put")
            while not self.stopped.wait(PUT_INTERVAL_S):
                sent_at = time.monotonic()
                future = put.future(PutRequest(key=b"k", value=b"v"), timeout=6)
                future.add_done_callback(lambda it, sent_at=sent_at: self._record(it, sent_at))

    def _record(self, future: grpc.Future, sent_at: float) -> None:
        if not future.cancelled() and future.exception() is None:
            self.done.append((sent_at, time.monotonic()))


def measure_outage_s(made: Cluster, limit_s: float = 15) -> float:
    """Kill the leader, and return the seconds until a put sent after the kill is acknowledged."""
    leader = made.leader()
    clients = [PutSender(member) for member in made.members if member is not leader]
    for client in clients:
        client.start()
    until(lambda: all(client.done for client in clients), limit_s, "no puts before the kill")
    killed = time.monotonic()
    leader.kill()
    try:
        while True:
            found = [done for client in clients for sent_at, done in client.done if sent_at > killed]
            if found:
                return min(found) - killed
            assert time.monotonic() < killed + limit_s, f"no writes: {made.running()[0].log_tail()}"
            time.sleep(PUT_INTERVAL_S)
    finally:
        for client in clients:
            client.stopped.set()
        for client in clients:
            client.join(10)


def measure_outages(kind: str, members: int, kills: int) -> list[float]:
    """Kill a cluster's leader `kills` times, and return each write outage as a multiple of the election timeout."""
    made = Cluster([kind] * members)
    found = []
    try:
        made.start()
        for _ in range(kills):
            found.append(measure_outage_s(made) / ELECTION_S)
            victim = next(member for member in made.members if member.process is None)
            victim.start()
            time.sleep(random.uniform(0.0, 0.5))
    finally:
        made.close()
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kind", choices=["quorate", "upstream"], default="quorate", help="the server to run")
    parser.add_argument("--members", type=int, default=3, help="cluster size")
    parser.add_argument("--kills", type=int, default=20, help="number of times to kill the leader")
    options = parser.parse_args()
    found = sorted(measure_outages(options.kind, options.members, options.kills))
    print(f"{KIND_NAMES[options.kind]}, {options.members} members, {len(found)} kills: outage in election timeouts")
    print(" ".join(f"{outage:.2f}" for outage in found))
    late = sum(outage > 2 for outage in found)
    print(f"median {statistics.median(found):.2f}, maximum {found[-1]:.2f}, outages above 2: {late}")


if __name__ == "__main__":
    main()
