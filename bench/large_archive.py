"""Measure the backup commands and the agent on a large archive in a slow bucket.

    python -m bench.large_archive [--segments 172800] [--rows restore list doctor verify agent] [--source DIR]

The archive is encrypted. It has a segment for each second, a snapshot for each hour, and 150 older snapshots. Its
newest state is an hour after its last snapshot. It is written in format 1 without the agent's code, so every version of
Quorate can read it. The bucket is in this process's memory, and delays each response by 50 ms.

The agent continues the archive while a key changes four times a second. Its day is extrapolated as the sum of:

- a steady minute, times 1,440;
- 48 times what a test restore adds to that, just after a snapshot, with retention of the oldest hour. The full
  listing in it counts only as often as the agent makes one, except with --source;
- 24 times 1,800 downloads of a segment, because every second test restore is half an hour after its snapshot.

The database has 100 keys, so the bytes exclude nearly all of a real cluster's snapshots.
"""

import argparse
import hashlib
import json
import os
import random
import re
import struct
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from compression import zstd
from contextlib import suppress
from pathlib import Path

import pyrage
import uvloop

from bench.backup import ENVIRONMENT, PATIENCE_S, QUORATE, put_all, show
from bench.memory_s3 import MemoryS3
from quorate.client import BlockingClient
from quorate.ops.backup.agent.upkeep import SURVEYED_PER_S
from quorate.proto import rpc_pb2 as pb
from tests.support.internal_errors import check_output
from tests.support.oracle import Member, running

ROWS = ("restore", "list", "doctor", "verify", "agent")
DELAY_S, STEADY_S, HOUR_S, DAY_S, SECOND_US = 0.05, 60, 3600, 86400, 1_000_000
# The hours before the first segment at which the default policy has kept a snapshot: monthly, daily and hourly.
OLDER_HOURS = (*range(8 * 744, 744, -744), *range(28 * 24, 120, -24), *range(120, 0, -1))
WRITER, KEY, VALUE = "0123456789ab", b"/counter", random.Random(1).randbytes(100)


class Builder:
    """Fills a member, and writes the archive of that member to a bucket."""

    def __init__(self, bucket: MemoryS3, member: Member, client: BlockingClient, folder: Path) -> None:
        self._bucket, self._member, self._client, self._folder = bucket, member, client, folder
        identity = pyrage.x25519.Identity.generate()
        (folder / "key").write_text(str(identity))
        self.recipient = identity.to_public()
        for number in range(99):
            client.put(f"/config/{number}", VALUE)
        header = client.put(KEY, VALUE).header
        self._history = f"0001-{header.cluster_id:016x}"
        self._created = self.revision = header.revision

    def build(self, segments: int) -> None:
        """Write the archive, which ends now."""
        older = [self._snapshot_then_put(2) for _ in OLDER_HOURS]
        hourly = dict(self._snapshot_then_put(HOUR_S) for _ in range(segments // HOUR_S))
        base, end_s = min(hourly), int(time.time())
        start_s = end_s - segments
        kept = [self._snapshot(*each, start_s - age * HOUR_S) for each, age in zip(older, OLDER_HOURS, strict=True)]
        names = {at: self._snapshot(at, content, start_s + at - base) for at, content in hourly.items()}
        segment = snapshot = ""
        for revision in range(base + 1, self.revision + 1):
            snapshot = names.get(revision - 1, snapshot)
            segment = self._segment(revision, start_s + revision - base, segment, snapshot)
        self._record("retention.json", base=names[base], kept=kept)
        self._record(
            f"writers/{WRITER}.json",
            writer=WRITER,
            agent="bench",
            time_us=end_s * SECOND_US,
            revision=self.revision,
            segment=segment,
            snapshot=snapshot,
            database_bytes=len(hourly[max(hourly)]),
            auth=str(self._client.auth_status().authRevision),
            window_start_us=start_s * SECOND_US,
            recipients=[str(self.recipient)],
            keep=f"all:{segments - HOUR_S}s,hourly:7d,daily:30d,monthly:1y",  # the oldest hour has just expired
            verified_us=(end_s - HOUR_S // 2) * SECOND_US,
            verified_revision=self.revision - HOUR_S // 2,
        )

    def _snapshot_then_put(self, count: int) -> tuple[int, bytes]:
        revision, path = self.revision, self._folder / "snapshot.db"
        self._client.compact(revision, physical=True)
        self._client.defragment()
        self._client.snapshot(path)
        uvloop.run(put_all(self._member, [pb.PutRequest(key=KEY, value=VALUE)] * count, count))
        self.revision += count
        assert self._client.status().header.revision == self.revision
        return revision, path.read_bytes()

    def _snapshot(self, revision: int, content: bytes, time_s: int) -> str:
        return self._store(f"snapshots/{revision:019}-{_stamp(time_s)}-age", "db", content, time_s)

    def _segment(self, revision: int, time_s: int, previous: str, snapshot: str) -> str:
        header = json.dumps({"format": 1, "previous": previous, "snapshot": snapshot, "unobserved_us": []}).encode()
        record = {"key": KEY, "value": VALUE, "create_revision": self._created, "mod_revision": revision}
        events = pb.WatchResponse(events=[{"kv": record | {"version": revision - self._created + 1}}])
        content = b"".join(
            struct.pack(">BqqI", kind, time_s * SECOND_US, revision, len(payload)) + payload
            for kind, payload in ((1, header), (2, events.SerializeToString()))
        )
        stamp = _stamp(time_s)
        return self._store(f"changes/{revision:019}-{revision:019}-{stamp}-{stamp}", "log", content, time_s)

    def _store(self, stem: str, suffix: str, content: bytes, time_s: int) -> str:
        stored = pyrage.encrypt(zstd.compress(content), [self.recipient])
        name = f"{self._history}/{stem}-{WRITER}-{hashlib.sha256(stored).hexdigest()[:16]}.{suffix}.zst.age"
        self._bucket.put(f"etcd/{name}", stored, time_s)
        return name

    def _record(self, name: str, **data: object) -> None:
        digest = hashlib.sha256(json.dumps([1, data]).encode()).hexdigest()
        line = json.dumps({"format": 1, "sha256": digest, "data": data}) + "\n"
        self._bucket.put(f"etcd/{self._history}/{name}", line.encode(), time.time())


def _stamp(time_s: int) -> str:
    return time.strftime("%Y%m%dT%H%M%S.000000Z", time.gmtime(time_s))


def describe(counts: Counter[str]) -> str:
    requests = [f"{count:,} {kind}" for kind, count in sorted(counts.items()) if kind.isupper()]
    return ", ".join([*requests, *[f"{counts[way] / 1e6:,.1f} MB {way}" for way in ("downloaded", "uploaded")]])


class Runner:
    """Runs `quorate` with dummy credentials, and counts its requests."""

    def __init__(self, bucket: MemoryS3, log: Path, source: str) -> None:
        self._bucket, self._log = bucket, log
        self._env = {name: value for name, value in ENVIRONMENT.items() if not re.match(r"(?i)AWS_|.*_proxy$", name)}
        self._env |= {"AWS_ACCESS_KEY_ID": "dummy", "AWS_SECRET_ACCESS_KEY": "dummy-secret"}
        self._env |= {"PYTHONPATH": source} if source else {}

    def _start(self, arguments: list[str]) -> subprocess.Popen[bytes]:
        with self._log.open("wb") as log:
            return subprocess.Popen([QUORATE, *arguments], env=self._env, stdout=log, stderr=log)

    def command(self, arguments: list[str], revision: int) -> str:
        """Measure a command that must report the newest revision."""
        self._bucket.counts = Counter()
        begun_s, cpu_s, peak_kb = time.perf_counter(), sum(os.times()[2:4]), 0
        process = self._start(arguments)
        while process.poll() is None:
            with suppress(OSError, IndexError):  # ru_maxrss would include this process's memory before the exec
                peak_kb = int(Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0])
            time.sleep(0.02)
        wall_s, cpu_s, output = time.perf_counter() - begun_s, sum(os.times()[2:4]) - cpu_s, self._log.read_text()
        check_output(arguments[0], output, process.returncode)
        if arguments[0] == "doctor":  # it may find that no agent is running
            assert self._bucket.counts["GET"], output
        else:
            assert (process.returncode, str(revision) in output.replace(",", "")) == (0, True), output
        return f"{wall_s:.1f} s ({cpu_s:.1f} s CPU), {peak_kb * 1024 / 1e6:.0f} MB; {describe(self._bucket.counts)}"

    def agent(
        self, arguments: list[str], client: BlockingClient, survey: Counter[str], segments: int
    ) -> dict[str, str]:
        """Count the requests of an agent while a key changes. `survey` is the cost of one full listing."""

        def write_until(is_done: Callable[[str, float], bool]) -> tuple[Counter[str], float]:
            self._bucket.counts, begun_s = Counter(), time.perf_counter()
            while not is_done(log := self._log.read_text(), elapsed_s := time.perf_counter() - begun_s):
                assert (process.poll(), "failed to" in log, elapsed_s < PATIENCE_S) == (None, False, True), log
                client.put(KEY, VALUE)
                time.sleep(0.25)
            return self._bucket.counts.copy(), elapsed_s

        process = self._start(arguments)
        try:
            start, _ = write_until(lambda log, _: "uploaded a full snapshot" in log)
            test, test_s = write_until(lambda log, _: "verified the archive" in log and "deleted expired" in log)
            steady, steady_s = write_until(lambda _, elapsed_s: elapsed_s >= STEADY_S)
        finally:
            process.terminate()
            status = process.wait()
            check_output("the backup agent", self._log.read_text(), status)
        test -= _scaled(steady, test_s / steady_s)
        segment = Counter(GET=1, downloaded=850, uploaded=600)  # the averages of a restore
        day = _scaled(steady, DAY_S / steady_s) + _scaled(test, 48) + _scaled(segment, 24 * 1800)
        day -= _scaled(survey, 48 - min(SURVEYED_PER_S * DAY_S / segments, 48))
        rows = {"start": start, "test restore and retention": test, "steady minute": steady, "day": day}
        return {name: describe(counts) for name, counts in rows.items()}


def _scaled(counts: Counter[str], factor: float) -> Counter[str]:
    return Counter({kind: round(count * factor) for kind, count in counts.items()})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--segments", type=int, default=2 * DAY_S, help="a multiple of 3600, at least 7200")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS)
    parser.add_argument("--source", default="", help="a src directory to measure instead of the installed build")
    args = parser.parse_args()
    if args.segments % HOUR_S or args.segments < 2 * HOUR_S:
        parser.error("--segments must be a multiple of 3600, at least 7200")
    with (
        tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder,
        running("quorate") as member,
        BlockingClient(member.endpoint) as client,
    ):
        bucket = MemoryS3(DELAY_S)
        builder = Builder(bucket, member, client, Path(folder))
        builder.build(args.segments)
        runner = Runner(bucket, Path(folder, "log"), args.source)
        identity, endpoints = f"--identity={folder}/key", f"--endpoints={member.endpoint}"
        commands = {
            "restore": ["restore", bucket.url, identity, f"--data-dir={folder}/restored"],
            "list": ["backup", "list", bucket.url],
            "doctor": ["doctor", f"--backup-url={bucket.url}", endpoints],
            "verify": ["backup", "verify", bucket.url, identity],
        }
        rows = {name: runner.command(each, builder.revision) for name, each in commands.items() if name in args.rows}
        show(f"{args.segments:,} segments, {1000 * DELAY_S:.0f} ms per request", rows)
        if "agent" in args.rows:
            arguments = ["backup", "run", bucket.url, endpoints, f"--recipient={builder.recipient}"]
            runner.command(commands["list"], builder.revision)
            survey = Counter() if args.source else bucket.counts
            show("An agent that continues this archive", runner.agent(arguments, client, survey, args.segments))


if __name__ == "__main__":
    main()
