"""Records what an API server asks of its store during the life of one Deployment, for the generator to repeat.

The writes come from the store's history. Of the requests that change nothing, only the number for each resource is
known, from the API server's metrics.
"""

import base64
import json
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from bench.cluster.plane import CONFLICT, ERRORS, REPLICAS, REQUESTS, SimulatedCluster
from bench.cluster.store import Store
from quorate.client import BlockingClient
from quorate.proto.kv_pb2 import Event

NAMESPACE = "recorded"
REGISTRY = "/registry/"
DEPLOYMENT_RESOURCES = ("deployments", "replicasets", "pods", "events")
CACHED_RESOURCES = ("deployments", "replicasets", "pods", "leases", "minions")  # of those that the generator writes
LONGEST_RESOURCE = 34  # characters. The cost of finding a key's watchers depends on the lengths of their prefixes.
# The generator's name for the API server's reads.
READS = {"get": "get", "updateGet": "get", "deleteGet": "get", "getCurrentResourceVersion": "revision"}

Step = dict[str, Any]


def resource_of(key: str) -> str:
    return key.removeprefix(REGISTRY).partition("/")[0]


def writes(client: BlockingClient, after: int) -> Iterator[Step]:
    """Yield the writes to the Deployment and its objects since a revision."""
    end = client.put("/recorded", "").header.revision
    with client.watch("/", prefix=True, start_revision=after + 1) as watcher:
        for batch in watcher:
            for event in batch.events:
                key, value = event.kv.key.decode(), base64.b64encode(event.kv.value).decode()
                if event.kv.mod_revision >= end:
                    return
                if f"/{NAMESPACE}/" in key and resource_of(key) in DEPLOYMENT_RESOURCES:
                    op = "delete" if event.type == Event.DELETE else "put"
                    yield {"op": op, "key": key, "value": value, "leased": bool(event.kv.lease)}


def other_requests(plane: SimulatedCluster) -> Counter[tuple[str, str]]:
    """Count the reads, and the transactions whose comparison failed, by resource and the generator's name for them."""
    counts: Counter[tuple[str, str]] = Counter()
    for (operation, resource), count in plane.counters(REQUESTS, "operation", "resource").items():
        if operation in READS:
            counts[resource, READS[operation]] += count
    for (reason, resource), count in plane.counters(ERRORS, "reason", "resource").items():
        if reason == CONFLICT:
            counts[resource, "conflict"] += count
    return counts


def interleave(steps: Sequence[Step], others: Counter[tuple[str, str]]) -> Iterator[Step]:
    """Spread each resource's other requests evenly over its writes. A conflict has the next write's value."""
    totals, seen = Counter(resource_of(step["key"]) for step in steps), Counter[str]()
    for step in steps:
        resource = resource_of(step["key"])
        for op in ("revision", "get", "conflict"):
            before, after = (others[resource, op] * (seen[resource] + more) // totals[resource] for more in (0, 1))
            yield from [{"op": op, "key": step["key"], "value": step["value"] if op == "conflict" else ""}] * (
                after - before
            )
        seen[resource] += 1
        yield step


def record(store: Store, plane: SimulatedCluster, life: Callable[[], None], path: Path) -> None:
    """Run a Deployment's life in NAMESPACE, and write the file that generator/cluster.go reads."""
    with store.client() as client:
        revision, before = client.range("/").header.revision, other_requests(plane)
        life()
        steps = list(interleave(list(writes(client, revision)), other_requests(plane) - before))
    count = sum(member.watchers() for member in store.members) - len(CACHED_RESOURCES)
    idle = [f"{n}-idle".ljust(n % LONGEST_RESOURCE, "e") for n in range(count)]
    watched = [f"{REGISTRY}{resource}/" for resource in (*CACHED_RESOURCES, *idle)]
    path.write_text(json.dumps({"namespace": NAMESPACE, "pods": REPLICAS, "steps": steps, "watched": watched}))
