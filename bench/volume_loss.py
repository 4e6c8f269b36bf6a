"""Empties, damages or reverts one of three members again and again under load, and times the return to three voters.

The members run with --auto-membership and --autopilot. Exits with 1 if a member lacks an acknowledged write, or if a
repair takes longer than the target.
"""

import argparse
import itertools
import os
import random
import shutil
import signal
import statistics
import struct
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from quorate.client import BlockingClient, EtcdError
from quorate.proto.rpc_pb2 import HashKVRequest, MemberListRequest, RangeRequest
from tests.compat.members import copy_sparse
from tests.support.cluster import Cluster, CommandError, cluster
from tests.support.oracle import Member
from tests.support.waiting import pause, until

TARGET_S = 30
WRITERS = 4
VALUE_BYTES = 10_000
PAGE = 4096
LEAF = 2  # the flags of a bbolt leaf page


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


def flip_bit(content: bytearray, at: int) -> None:
    content[at] ^= 0x40


def flip_revision(content: bytearray, at: int) -> None:
    """Change the separator in the revision of the next record, which ends two bytes before the record's key."""
    flip_bit(content, content.index(b"data/", at) - 11)


def zero_pages(content: bytearray, at: int) -> None:
    content[at : at + 4 * PAGE] = bytes(4 * PAGE)


def swap_pages(content: bytearray, at: int) -> None:
    content[at : at + 8 * PAGE] = content[at + 4 * PAGE : at + 8 * PAGE] + content[at : at + 4 * PAGE]


def truncate(content: bytearray, at: int) -> None:
    del content[at:]


def middle_leaf(content: bytearray) -> int:
    """Return the offset of a leaf's header near the middle of a database. Damage inside a value is not refused."""
    pages = itertools.count(len(content.rstrip(b"\0")) // 2 // PAGE)
    return PAGE * next(page for page in pages if struct.unpack_from("<QH", content, page * PAGE) == (page, LEAF))


DAMAGE: dict[str, Callable[[bytearray, int], None]] = {
    "wal-bit": flip_bit,
    "wal-zeroed": zero_pages,
    "wal-swapped": swap_pages,
    "db-header": flip_bit,
    "db-revision": flip_revision,
    "db-truncated": truncate,
    "db-zeroed": zero_pages,
    "db-swapped": swap_pages,
}
FAULTS = ("emptied", "reverted", *DAMAGE)


def spoil_volume(victim: Member, fault: str) -> None:
    """Kill a member, and change its volume. Damage hits the middle of the database, or of the newest WAL segment."""
    assert victim.process is not None
    directory, old = Path(victim.data_dir), Path(victim.owned, "old")
    for kept in directory.glob("member/*.damaged-*"):
        shutil.rmtree(kept)  # otherwise the member would be replaced only once a day
    if fault == "reverted":
        pause(victim.process.pid)
        copy_sparse(victim.data_dir, old)
        os.kill(victim.process.pid, signal.SIGCONT)
    time.sleep(5)  # for the load to fill some pages of the WAL
    victim.kill()
    if fault in DAMAGE:
        path = max(directory.glob("member/wal/*.wal")) if fault.startswith("wal") else directory / "member/snap/db"
        content = bytearray(path.read_bytes())
        DAMAGE[fault](content, len(content.rstrip(b"\0")) // 2 if fault.startswith("wal") else middle_leaf(content))
        path.write_bytes(content)
    else:
        shutil.rmtree(directory)
    if fault == "reverted":
        old.rename(directory)


def repair(members: Cluster, victim: Member, fault: str) -> float:
    """Return the seconds from the restart until three voters, without the victim's old ID, have equal hashes."""
    old_id = members.raft_status(victim).header.member_id

    def repaired() -> bool:
        if victim.process is None or victim.process.poll() is not None:
            victim.start(wait=False)  # as a service manager would
        with suppress(CommandError):
            revision = members.call(victim, "KV/Range", RangeRequest(key=b"x"), 1).header.revision
            listed = members.call(victim, "Cluster/MemberList", MemberListRequest()).members
            request = HashKVRequest(revision=revision)
            hashes = {members.call(each, "Maintenance/HashKV", request).hash for each in members.members}
            return sum(old_id != each.ID and not each.isLearner for each in listed) == 3 and len(hashes) == 1
        return False

    spoil_volume(victim, fault)
    start_s = time.monotonic()
    until(repaired, 4 * TARGET_S, victim.log_tail)
    return time.monotonic() - start_s


def measure(members: Cluster, fault: str, rounds: int, rng: random.Random) -> float:
    """Print the times of one kind of fault, and return the longest. Only a leader that stays can notice a revert."""
    victims = members.followers if fault == "reverted" else lambda: members.members
    seconds = [repair(members, rng.choice(victims()), fault) for _ in range(rounds)]
    print(f"{fault}: three voters after {statistics.median(seconds):.1f} s, at most {max(seconds):.1f} s", flush=True)
    return max(seconds)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--losses", type=int, default=3, help="of each kind")
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--megabytes", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    rng, stop = random.Random(args.seed), threading.Event()
    flags = ["--auto-membership", "--autopilot"]
    with cluster(["quorate"] * 3, flags) as members, ThreadPoolExecutor(WRITERS) as pool:
        keys = [f"data/{number}" for number in range(args.megabytes * 1_000_000 // VALUE_BYTES)]
        members.puts(members.leader(), keys, "x" * VALUE_BYTES)
        endpoints = [member.endpoint for member in members.members]
        writers = [pool.submit(write, endpoints, writer, stop) for writer in range(WRITERS)]
        try:
            seconds = [measure(members, fault, args.losses, rng) for fault in args.faults]
        finally:
            stop.set()
        acknowledged = {key.encode() for key in keys}.union(*(writer.result() for writer in writers))
        members.agree()
        with BlockingClient(endpoints) as client:
            lost = acknowledged - {kv.key for kv in client.range("", prefix=True, keys_only=True).kvs}
    print(f"{len(acknowledged)} acknowledged writes, {len(lost)} lost")
    return int(bool(lost) or max(seconds) > TARGET_S)


if __name__ == "__main__":
    raise SystemExit(main())
