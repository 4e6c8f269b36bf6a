"""The data of the second part: the first part's snapshot, with copies of its objects up to the wanted size."""

import itertools
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from bench.cluster.store import running
from bench.kubernetes.processes import Testbed
from quorate.client import BlockingClient, ops
from quorate.proto.kv_pb2 import KeyValue

SNAPSHOT = "control-plane.db"
RECORDING = "recording.json"
PODS_PER_NAMESPACE = 1000
BATCH = 64  # puts in a transaction


def copies(client: BlockingClient, name: str, counted: bytes, wanted: int) -> Iterator[tuple[bytes, KeyValue]]:
    """Yield new keys with their originals, until there are `wanted` nodes or namespaces.

    The objects of `name`-N are those that have this name in their key. `counted` is the prefix of N's own object.
    """
    existing = client.range(counted + f"{name}-".encode(), prefix=True, count_only=True).count
    pattern = re.compile(rf"(?<=/){name}-(\d+)(?=[/.]|$)".encode())
    objects: list[list[KeyValue]] = [[] for _ in range(existing)]
    for pair in client.scan("/registry/", prefix=True) if existing < wanted else []:
        if found := pattern.search(pair.key):
            objects[int(found[1])].append(pair)
    for number in range(existing, wanted):
        for pair in sorted(objects[number % existing], key=lambda each: each.mod_revision):
            yield pattern.sub(f"{name}-{number}".encode(), pair.key, count=1), pair


def write(client: BlockingClient, pairs: Iterable[tuple[bytes, KeyValue]]) -> None:
    puts = (ops.put(key, original.value, lease=original.lease) for key, original in pairs)
    while batch := list(itertools.islice(puts, BATCH)):
        client.txn([], batch)


def prepare(testbed: Testbed, data: Path, nodes: int, namespaces: int) -> Path:
    """Return a compacted snapshot of at least this size. Upstream etcd writes it, once for each first part."""
    source, target = data / SNAPSHOT, data / f"{nodes}-nodes-{namespaces}-namespaces.db"
    if not target.exists() or target.stat().st_mtime < source.stat().st_mtime:
        with running(testbed, "upstream", data / "dataset", source, size=1) as store, store.client() as client:
            write(client, copies(client, "node", b"/registry/minions/", nodes))
            write(client, copies(client, "team", b"/registry/namespaces/", namespaces))
            client.compact(client.put("/copied", "").header.revision, physical=True)
            client.defragment()
            client.snapshot(target)
    return target
