"""Three pods, and the clients that write to them."""

import json
import random
import shutil
import tempfile
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

import grpc

from tests.e2e.crash.chart.pod import PASSWORD, QUOTA_BYTES, Pod, SharedFiles
from tests.e2e.crash.fleet import Fleet
from tests.e2e.crash.writers import Client, Load, Writer
from tests.support.oracle import Member

WRITERS = 3
STEP_BYTES = QUOTA_BYTES // 6
"""How much a step writes. The checks need all its events, and a compaction leaves at least 40% of the quota in use."""
LARGE_VALUE_BYTES = 15_000


class PacedWriter(Writer):
    """A writer that needs little CPU time. Its values are large until it has used its share of STEP_BYTES."""

    keys = 4
    retry_s = 0.3
    _bytes_left = STEP_BYTES // WRITERS

    def step(self, client: Client) -> None:
        super().step(client)
        self.stopped.wait(0.1)

    def value_size(self, copies: int) -> int:
        self._bytes_left -= copies * LARGE_VALUE_BYTES
        return LARGE_VALUE_BYTES if self._bytes_left > 0 else 0

    def is_transient(self, error: grpc.RpcError) -> bool:
        """Return whether an error is expected. A restart invalidates tokens, and a fault can delay autopilot."""
        expected = ("etcdserver: invalid auth token", "etcdserver: mvcc: database space exceeded")
        return super().is_transient(error) or error.details() in expected


class ChartFleet(Fleet):
    """The checks authenticate with root's certificate, and the writers with root's password."""

    members: list[Pod]

    def __init__(self, seed: int) -> None:
        self.shared = SharedFiles(Path(tempfile.mkdtemp(prefix="quorate-test-")))
        self._root = self.shared.credentials("root")
        self._no_user = self.shared.credentials("no-user")
        super().__init__("quorate", 3, seed)

    def _make(self, kind: str) -> Member:
        pod = Pod(f"m{len(self.members) + 1}", self.shared)
        self.network.add_proxy(pod)
        return pod

    def close(self) -> None:
        try:
            super().close()
        finally:
            shutil.rmtree(self.shared.root)

    def directories(self) -> dict[str, str]:
        return {**super().directories(), "secrets and archive": str(self.shared.root)}

    def start_members(self, members: Iterable[Member]) -> None:
        for member in members:
            member.start(wait=False)

    def client(self, member: Member) -> Client:
        return Client(member.endpoint, self._root)

    def channel(self, member: Member) -> grpc.Channel:
        return self.client(member).channel

    def connect(self, rng: random.Random) -> Client:
        return Client(rng.choice(self.members).endpoint, self._no_user, PASSWORD)

    def load(self, number: int, seed: int) -> Load:
        """Return the writers of step `number`."""
        return Load([PacedWriter(f"w{n}-{number}", self.connect, self.record, seed + n) for n in range(WRITERS)])

    def autopilot_actions(self) -> Counter[str]:
        """Count the actions that autopilot has completed. Metrics would lose them at each restart."""
        lines = [line for member in self.members for line in member.log().splitlines()]
        ended = [json.loads(line) for line in lines if '"autopilot action ended"' in line]
        return Counter(each["action"] for each in ended if each["outcome"] == "done")
