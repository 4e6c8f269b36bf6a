"""Data for the Backups page: a listing of the archive if its URL is known, and otherwise the members' metrics."""

import asyncio
import time
from dataclasses import asdict, replace
from typing import Any
from weakref import WeakSet

from quorate.client import Client, EtcdError, PermissionDeniedError
from quorate.client.process import in_thread
from quorate.console.health import Health
from quorate.errors import UNAVAILABLE
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.objects import json_time
from quorate.ops.doctor.backup import Progress, continuous_backup, list_archive, own_history, reported_progress
from quorate.ops.doctor.checks import run_checks
from quorate.ops.probe.cluster import asks_for_users
from quorate.ops.probe.state import ArchiveListing, ClusterState
lazy from quorate.ops.backup.store import open_store

FRESH_S = 5.0  # how long the cluster's state and a listing are cached
FRESH_FACTOR = 10  # a slow listing is cached for this multiple of the time that it took
WAIT_S = 1.0  # how long a request waits for a listing; after that, the page asks again


class Backups:
    """The backups of the cluster, for all sessions. `url` is that of the archive, or "" if it is not known."""

    def __init__(self, url: str) -> None:
        self._url = url
        self._listing: asyncio.Future[ArchiveListing] | None = None
        self._expires_s = 0.0
        self._permitted: WeakSet[Client] = WeakSet()  # those that passed their last check

    async def as_json(self, client: Client, health: Health, again: bool) -> dict[str, Any]:
        """Return what the page shows; `done` is false while the archive is being listed. Raises EtcdError."""
        await self._require_root(client)
        if not self._url:
            state = await health.state(fresh_s=0 if again else FRESH_S)
            return _from_metrics(state)
        archive = await self._list(again)
        if archive is None:
            return {"done": False}
        try:
            state = replace(await health.state(), archive=archive)
        except EtcdError:  # the archive matters most when the cluster is down
            state = ClusterState([], archive=archive)
        own = own_history(state)
        return {
            "done": True,
            "url": archive.url,
            "at": archive.listed_s,
            "histories": archive.histories,
            "own": own and own["name"],
            "findings": _findings(state) if state.members or archive.error else [],
        }

    async def _require_root(self, client: Client) -> None:
        """Raise EtcdError if authentication is enabled and the user lacks the root role.

        While the cluster cannot answer, a user who passed the last check keeps access.
        """
        try:
            if await asks_for_users(client):
                await client.users()
        except PermissionDeniedError:
            self._permitted.discard(client)
            raise
        except EtcdError as error:
            if client not in self._permitted:
                text = f"cannot check your permissions: {error.text}; `quorate backup list URL` needs no cluster"
                raise EtcdError(UNAVAILABLE, text) from None
        self._permitted.add(client)

    async def _list(self, again: bool) -> ArchiveListing | None:
        """Return a recent listing, or None if one is still running. Only one runs at a time."""
        if self._listing is None or (self._listing.done() and (again or time.monotonic() > self._expires_s)):
            self._listing = in_thread(self._read)
        listing = self._listing
        await asyncio.wait([listing], timeout=WAIT_S)
        return listing.result() if listing.done() else None

    def _read(self) -> ArchiveListing:
        begun_s = time.monotonic()
        try:
            listing = list_archive(open_store(self._url))
        except ArchiveError as error:  # the URL is invalid, and may hold a secret
            listing = ArchiveListing("", time.time(), [], str(error))
        self._expires_s = time.monotonic() + max(FRESH_S, FRESH_FACTOR * (time.monotonic() - begun_s))
        return listing


def _findings(state: ClusterState) -> list[dict[str, Any]]:
    return [asdict(each) for each in run_checks(state, [continuous_backup])]


def _from_metrics(state: ClusterState) -> dict[str, Any]:
    progress = reported_progress(state)
    return {
        "done": True,
        "url": "",
        "at": progress.now_s if progress else state.now.timestamp(),
        "histories": [_history(progress)] if progress else [],
        "findings": _findings(state),
    }


def _history(progress: Progress) -> dict[str, Any]:
    """Return the part of a history (see `ops.backup.summary`) that the metrics show."""
    start, end = _time(progress.window_start_s), _time(progress.upload_s)
    return {
        "windows": [{"start": start, "end": end, "last_revision": progress.revision}] if start and end else [],
        "gaps": [],
        "snapshots": [],
        "last_upload": end,
        "last_verification": _time(progress.verification_s),
    }


def _time(time_s: float) -> str | None:
    return json_time(round(time_s * 1e6)) if time_s else None
