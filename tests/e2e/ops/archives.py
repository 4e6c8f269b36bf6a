"""Creates backup archives for the tests of doctor and the console, from fake files or with a real backup agent."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from quorate.base.backup_status import AgentStatus, metrics_text
from quorate.ops.backup.objects import history_name, segment_name, snapshot_name
from quorate.ops.backup.policy import DEFAULT_POLICY
from quorate.ops.backup.records import Head, Horizon, encode_record, head_name, horizon_name
from quorate.ops.backup.store import open_store
from quorate.ops.doctor.backup import list_archive
from quorate.ops.probe.metrics import Metrics
from quorate.ops.probe.state import ClusterState
from tests.e2e.backup.harness import DEFAULT_TICK, short_intervals
from tests.support.doctor import NOW, healthy
from tests.support.internal_errors import checked_log
from tests.support.oracle import QUORATE, environment
from tests.support.waiting import until

HOUR, DAY = 3600, 86400
WRITER = "a" * 12


class FakeHistory:
    """Writes fake backups of one cluster: files with valid names but no real content.

    The methods take times as ages, in seconds before `now_s`.
    """

    def __init__(self, folder: Path, cluster_id: int, now_s: float, number: int = 1) -> None:
        self._folder, self._now_s = folder, now_s
        self.name = history_name(number, cluster_id)
        self.head = Head(writer=WRITER, keep=DEFAULT_POLICY)
        self.snapshots: list[str] = []
        self.write(horizon_name(self.name), encode_record(Horizon()))

    def _time_us(self, age_s: float) -> int:
        return int((self._now_s - age_s) * 1e6)

    def write(self, name: str, content: bytes = b"x" * 5000) -> None:
        (self._folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self._folder / name).write_bytes(content)

    def window(self, start_s: float, end_s: float | None = None, reason: str = "age") -> FakeHistory:
        """Add a restorable period that begins with a snapshot taken `start_s` seconds ago.

        If `end_s` is given, also add the changes from that snapshot until `end_s` seconds ago.
        """
        head, tail = self.head, f"{WRITER}-{'0' * 16}"
        head.revision, head.time_us = head.revision + 100, self._time_us(start_s)
        head.snapshot = snapshot_name(self.name, head.revision, head.time_us, reason, tail)
        self.snapshots.append(head.snapshot)
        self.write(head.snapshot)
        if end_s is not None:
            revisions, times = (head.revision + 1, head.revision + 100), (head.time_us, self._time_us(end_s))
            self.write(segment_name(self.name, revisions, times, tail))
            head.revision, head.time_us = revisions[1], times[1]
        return self

    def retained_year(self) -> FakeHistory:
        """Add the backups that the default retention policy keeps after a year."""
        for age_s in [*range(360 * DAY, 30 * DAY, -30 * DAY), *range(30 * DAY, 7 * DAY, -DAY)]:
            self.window(age_s)
        for age_s in range(7 * DAY, 2 * DAY, -HOUR):
            self.window(age_s)
        self.window(2 * DAY, 1)
        self.write(horizon_name(self.name), encode_record(Horizon(self.snapshots[-1], self.snapshots[:-1])))
        return self

    def finish(self, verified_s: float | None = 600, **fields: Any) -> FakeHistory:
        """Write the head record, which holds the backup agent's progress."""
        vars(self.head).update(fields, verified_us=0 if verified_s is None else self._time_us(verified_s))
        self.write(head_name(self.name, WRITER), encode_record(self.head))
        return self


@contextmanager
def agent(endpoint: str, folder: Path) -> Iterator[None]:
    """Run a backup agent, and wait until it has verified its first snapshot."""
    command = [*QUORATE, f"--endpoints={endpoint}", "backup", "run", str(folder)]
    env = environment(short_intervals() | DEFAULT_TICK)
    with checked_log("the backup agent") as log, subprocess.Popen(command, stderr=log, env=env) as process:
        try:
            until(lambda: any(each["last_verification"] for each in list_archive(open_store(str(folder))).histories))
            yield
        finally:
            process.terminate()


T = NOW.timestamp()
GOOD = AgentStatus(active=True, upload_s=T - 1, window_start_s=T - DAY, verification_s=T - 600)


def reporting(*agents: AgentStatus, uptime_s: float = 30 * DAY, clock_s: float = 0) -> ClusterState:
    """Return the state of a healthy cluster in which member i reports the backup agent status `agents[i]`."""
    state = healthy()
    for at, member in enumerate(state.members):
        text = metrics_text(agents[at]) if at < len(agents) else ""
        member.metrics = Metrics(f"{text}process_start_time_seconds {T + clock_s - uptime_s}\n")
        member.clock_s = clock_s
    return state
