"""A member with a million keys, and the requests with which a user browses them in the console."""

import asyncio
import itertools

from quorate.client import Client
from quorate.client.ops import put
from tests.e2e.console.serving import Console

KEYS = 1_000_000
KINDS = (
    "configmaps", "deployments", "endpointslices", "events", "leases", "persistentvolumes", "poddisruptionbudgets",
    "pods", "replicasets", "secrets", "services/endpoints", "services/specs",
)  # fmt: skip
FIRST_SCREEN = (
    "/", "/style.css", "/main.js", "/dom.js", "/icon.svg", "/api/session", "/keys.js", "/value.js", "/api/level?in=",
    "/api/level?in=/registry/",
)  # fmt: skip
CLICKS = (
    "/api/level?in=/registry/", "/api/level?in=/registry/pods/", "/api/level?in=/registry/pods/ns-07/",
    "/api/value?key=/registry/pods/ns-07/object-0000007",
)  # fmt: skip


async def fill(endpoint: str) -> None:
    """Write as many keys as a large Kubernetes cluster has, or more."""
    names = (f"/registry/{KINDS[at % len(KINDS)]}/ns-{at % 50:02}/object-{at:07}" for at in range(KEYS))
    async with Client(endpoint, timeout_s=60) as client:

        async def write() -> None:
            while batch := list(itertools.islice(names, 100)):
                await client.txn([], [put(name, b"x" * 200) for name in batch])

        await asyncio.gather(*[write() for _ in range(16)])


def load(served: Console, paths: tuple[str, ...]) -> int:
    """Request the paths, and return the bytes of the responses."""
    size = 0
    for path in paths:
        status, headers, _ = served.send("GET", path)
        assert status == 200, path
        size += int(headers["content-length"])
    return size
