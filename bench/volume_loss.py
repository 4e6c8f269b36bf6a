"""Empties one of three members with --auto-membership again and again under load, and times the return to three voters.

Exits with 1 if a member lacks an acknowledged write, or if a replacement takes longer than the target.
"""

from __future__ import annotations

import argparse
import itertools
import random
import shutil
import statistics
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from quorate.client import BlockingClient, EtcdError
from quorate.proto.rpc_pb2 import MemberListRequest
from tests.e2e.cluster.harness import Cluster, cluster
from tests.support.oracle import Member
from tests.support.waiting import until

TARGET_S = 30
WRITERS = 4
VALUE_BYTES = 10_000


def write(endpoints: list[str], writer: int, stop: threading.Event) -> list[bytes]:
    """Put distinct keys until `stop` is set, and return those that were acknowledged."""
    acknowledged = []
    numbers = itertools.count()
    with BlockingClient(endpoints) as client:
        while not stop.wait(0.01):
            key = b"load/%d/%d" % (writer, next(numbers))
            with suppress(EtcdError):
                client.put(key, "x")
                acknowledged.append(key)
    return acknowledged


def lose_volume(members: Cluster, victim: Member) -> float:
    """Return the seconds from the restart until there are three voters, without the victim's old ID."""
    old_id = members.raft_status(victim).header.member_id
    other = next(member for member in members.members if member is not victim)

    def replaced() -> bool:
        listed = members.call(other, "Cluster/MemberList", MemberListRequest()).members
        return sum(old_id != each.ID and not each.isLearner for each in listed) == 3

    victim.kill()
    shutil.rmtree(victim.data_dir)
    start_s = time.monotonic()
    victim.start(wait=False)
    until(replaced, 4 * TARGET_S, victim.log_tail)
    return time.monotonic() - start_s


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--losses", type=int, default=30)
    parser.add_argument("--megabytes", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    rng, stop = random.Random(args.seed), threading.Event()
    with cluster(["quorate"] * 3, ["--auto-membership"]) as members, ThreadPoolExecutor(WRITERS) as pool:
        keys = [f"data/{number}" for number in range(args.megabytes * 1_000_000 // VALUE_BYTES)]
        members.puts(members.leader(), keys, "x" * VALUE_BYTES)
        endpoints = [member.endpoint for member in members.members]
        writers = [pool.submit(write, endpoints, writer, stop) for writer in range(WRITERS)]
        try:
            seconds = [lose_volume(members, rng.choice(members.members)) for _ in range(args.losses)]
        finally:
            stop.set()
        acknowledged = {key.encode() for key in keys}.union(*(writer.result() for writer in writers))
        members.agree()
        with BlockingClient(endpoints) as client:
            lost = acknowledged - {kv.key for kv in client.range("", prefix=True, keys_only=True).kvs}
    print(f"{args.losses} losses: three voters after {statistics.median(seconds):.1f} s, at most {max(seconds):.1f} s")
    print(f"{len(acknowledged)} acknowledged writes, {len(lost)} lost")
    return int(bool(lost) or max(seconds) > TARGET_S)


if __name__ == "__main__":
    raise SystemExit(main())
