"""Decides when a writer needs a full snapshot or a test restore, and runs them."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict
from typing import Final

from quorate.base.units import human_bytes
from quorate.client.errors import CompactedError, EtcdError
from quorate.interfaces import Log
from quorate.ops.backup.agent.maintenance import MODULE, Job, Outcome
from quorate.ops.backup.agent.observer import Observer
from quorate.ops.backup.agent.settings import CALLER
from quorate.ops.backup.agent.snapshots import take_snapshot
from quorate.ops.backup.agent.threads import in_thread
from quorate.ops.backup.agent.writer import Writer
from quorate.ops.backup.catalog import read_record
from quorate.ops.backup.errors import ArchiveError, MissingError
from quorate.ops.backup.objects import SECOND_US, SNAPSHOTS, now_us, snapshot_named
from quorate.ops.backup.records import Horizon, horizon_name
from quorate.ops.probe.access import Access

CHANGE_BYTES_MIN: Final = 64 << 20  # a snapshot is due when the changes exceed this and the database's size
CHECK_S: Final = 0.1
REMOVAL_CHECK_S: Final = 10.0
RETRY_S: Final = 1.0
RETRY_MAX_S: Final = 300.0
VERIFY_REST: Final = 20  # a new snapshot is verified at once, unless that takes more than 1/20 of the time
HASH_TIMEOUT_S: Final = 600.0

Report = Callable[[str, Exception | None], None]
"""Called with an activity, and its error or None if it succeeded."""


class Upkeep:
    """The snapshots and test restores of one writer."""

    def __init__(self, access: Access, writer: Writer, log: Log, report: Report) -> None:
        self._access = access
        self._writer = writer
        self._log = log
        self._report = report
        self._damaged = ""  # a snapshot that failed its test restore
        self._verified = writer.head.snapshot if writer.head.verified_us else ""
        self._verify_at_s = 0.0  # no test restore starts earlier
        self._failures = 0

    async def take_snapshots(self, observer: Observer) -> None:
        """Take a snapshot whenever one is needed."""
        retry_s = RETRY_S
        while True:
            await asyncio.sleep(CHECK_S)
            if not (reason := self._snapshot_reason(observer)):
                continue
            begun_s = time.monotonic()
            try:
                await self._take_snapshot(observer, reason)
            except (EtcdError, ArchiveError, OSError) as error:
                self._report("take a snapshot", error)
                await asyncio.sleep(retry_s)
                retry_s = min(2 * retry_s, max(10 * RETRY_S, 10 * (time.monotonic() - begun_s)), RETRY_MAX_S)
            else:
                self._report("take a snapshot", None)
                retry_s = RETRY_S
            await asyncio.sleep(time.monotonic() - begun_s)  # the member is not asked for snapshots all the time

    def _snapshot_reason(self, observer: Observer) -> str:
        writer, head = self._writer, self._writer.head
        snapshot = snapshot_named(head.snapshot)
        if writer.has_gap:
            return ""
        if snapshot is None:
            return "gap" if head.window_start_us else "first"
        if head.new_recipients:
            return "recipients"
        if observer.auth not in ("", head.auth):
            return "auth"
        if head.change_bytes > max(CHANGE_BYTES_MIN, head.database_bytes):
            return "size"
        if head.revision > snapshot.revision and _age_s(snapshot.time_us) >= writer.settings.snapshot_interval_s:
            return "age"
        if head.snapshot == self._damaged or (self._is_verification_due() and not self._can_verify()):
            return "verify"
        return ""

    async def _take_snapshot(self, observer: Observer, reason: str) -> None:
        writer, head = self._writer, self._writer.head
        begun_s, change_bytes = time.monotonic(), head.change_bytes
        self._log.info(CALLER, "taking a full snapshot", reason=reason)
        auth = await observer.check_auth()
        async with self._access.client() as client:  # its own connection, so that it does not delay the watch
            snapshot, size = await take_snapshot(client, writer, reason)
        if head.snapshot in ("", self._damaged):
            head.window_start_us = snapshot.time_us
        head.snapshot, head.database_bytes, head.auth = snapshot.name, size, auth
        head.change_bytes -= change_bytes
        head.new_recipients = False
        observer.resync()
        writer.due.set()
        took = f"{time.monotonic() - begun_s:.1f}s"
        stored = human_bytes(snapshot.size)
        self._log.info(CALLER, "uploaded a full snapshot", revision=snapshot.revision, size=stored, took=took)

    async def notice_removal(self) -> None:
        """Notice within seconds if the archive is emptied, because all uploads would go on succeeding."""
        while True:
            await asyncio.sleep(REMOVAL_CHECK_S)
            await self._check_snapshot()

    async def _check_snapshot(self) -> None:
        """Ask for a new snapshot if the newest is gone. That is an error unless another agent's retention did it."""
        writer, store = self._writer, self._writer.store
        snapshot = snapshot_named(writer.head.snapshot)
        with suppress(ArchiveError):  # the uploads report a failing store
            listed = await in_thread(lambda: {each.name for each in store.entries(f"{writer.history}/{SNAPSHOTS}")})
            if snapshot is not None and snapshot.name not in (self._damaged, *listed):
                await writer.create_history()
                horizon = await in_thread(read_record, store, Horizon, horizon_name(writer.history))
                self._damaged = snapshot.name
                if not horizon.expires(snapshot):
                    writer.head.verify_error = str(MissingError(snapshot.name))
                    self._report("verify the archive", MissingError(snapshot.name))

    def _is_verification_due(self) -> bool:
        head = self._writer.head
        overdue = _age_s(head.verified_us) >= self._writer.settings.verify_interval_s
        wanted = overdue or head.snapshot != self._verified or bool(head.verify_error)
        return wanted and time.monotonic() >= self._verify_at_s

    def _can_verify(self) -> bool:
        writer = self._writer
        return not writer.settings.recipients or (
            writer.copy is not None and writer.head.snapshot in writer.copy.places
        )

    def _should_verify(self) -> bool:
        head = self._writer.head
        snapshot = snapshot_named(head.snapshot)
        ready = snapshot is not None and snapshot.revision <= head.revision and head.snapshot != self._damaged
        return ready and self._is_verification_due() and self._can_verify()

    async def verify_regularly(self) -> None:
        """Run a test restore, and retention after it, whenever one is due."""
        while True:
            await asyncio.sleep(CHECK_S)
            if self._should_verify():
                await self._check_snapshot()
            if self._should_verify():
                try:
                    await self._verify()
                except (EtcdError, OSError) as error:
                    if not isinstance(error, CompactedError):
                        self._report("verify the archive", error)
                    await asyncio.sleep(RETRY_S if isinstance(error, CompactedError) else 10 * RETRY_S)

    async def _verify(self) -> None:
        writer, settings = self._writer, self._writer.settings
        begun_s, head, copy = time.monotonic(), writer.head, writer.copy
        snapshot, revision, size = head.snapshot, head.revision, head.database_bytes + head.change_bytes
        local = (copy.file.fileno(), dict(copy.places)) if copy is not None else (-1, {})
        async with self._access.client() as client:
            await client.range(b"\0", count_only=True)  # the member has applied that revision
            answer = await client.hash_kv(revision=revision, timeout_s=HASH_TIMEOUT_S)
        about = (settings.url, writer.scratch.path, head.keep, writer.history, snapshot, size, revision)
        outcome = await _run_child(Job(*about, answer.hash, answer.compact_revision, *local))
        took_s = time.monotonic() - begun_s
        self._failures = self._failures + 1 if outcome.error else 0
        rest_s = max(VERIFY_REST * took_s, 2 ** min(self._failures, 20)) if outcome.error else VERIFY_REST * took_s
        self._verify_at_s = time.monotonic() + min(rest_s, settings.verify_interval_s)
        head.verify_error = outcome.error
        self._report("verify the archive", ArchiveError(outcome.error) if outcome.error else None)
        if outcome.error:
            self._damaged = snapshot if outcome.damaged else ""
        else:
            self._verified, head.verified_us, head.verified_revision = snapshot, now_us(), revision
            head.window_start_us = max(head.window_start_us, outcome.kept_since_us)
            self._log.info(CALLER, "verified the archive", revision=revision, took=f"{took_s:.1f}s")
            self._report("delete expired objects", ArchiveError(outcome.prune_error) if outcome.prune_error else None)
        if outcome.deleted:
            self._log.info(CALLER, "deleted expired objects", count=outcome.deleted)
        writer.due.set()


def _age_s(time_us: int) -> float:
    return (now_us() - time_us) / SECOND_US


async def _run_child(job: Job) -> Outcome:
    pipe = asyncio.subprocess.PIPE
    shared = [job.descriptor] if job.places else []
    # -P keeps the working directory out of sys.path. A session of its own keeps Ctrl-C for the parent.
    child = await asyncio.create_subprocess_exec(
        sys.executable, "-P", "-m", MODULE, stdin=pipe, stdout=pipe, pass_fds=shared, start_new_session=True
    )
    assert child.stdin is not None
    assert child.stdout is not None
    try:
        child.stdin.write(json.dumps(asdict(job)).encode() + b"\n")
        output = await child.stdout.read()
    except asyncio.CancelledError:
        with suppress(ProcessLookupError):
            child.kill()
        raise
    finally:
        status = await child.wait()
        child.stdin.close()
    if status:
        return Outcome(f"the process of the test restore exited with status {status}")
    return Outcome(**json.loads(output))
