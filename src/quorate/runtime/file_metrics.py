"""The metrics that need disk access: a member's volumes, its certificate files, and its automatic restore.

A scrape must not wait for a disk, so they are measured periodically in the storage thread. A value that cannot be
measured is left out.
"""

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from quorate.base.units import SECOND
from quorate.http.metrics import Labels
from quorate.interfaces import Loop
from quorate.runtime.settings import MemberSettings
from quorate.tls.validity import Validity, authorities

INTERVAL_NS: Final = 5 * SECOND
AUTO_RESTORED: Final = "auto-restored"
"""The file in `member` with two Unix times: when --backup-restore-if-empty restored it, and that of the data."""

Sample = tuple[str, Labels, float]


class FileMetrics:
    """Keeps `samples` up to date until it is closed."""

    def __init__(self, settings: MemberSettings, loop: Loop) -> None:
        self._loop = loop
        self._directories = {"data": settings.server.snap_dir, "wal": settings.server.wal_dir}
        self._certificates = _certificate_files(settings)
        self._restored = f"{settings.server.member_dir}/{AUTO_RESTORED}"
        self._versions: list[tuple[int, ...]] = []  # of the certificate files, when they were parsed
        self._validities: list[Sample] = []
        self._closed = False
        self.samples: list[Sample] = []
        self._part = loop.supervisor.part("metrics", self._reset, self._refresh)

    def start(self) -> None:
        self._part.run(lambda: self._measured(self._measure(), None))

    def close(self) -> None:
        self._closed = True

    def _reset(self) -> None:
        self._versions, self._validities, self.samples = [], [], []

    def _refresh(self) -> None:
        if not self._closed:
            self._loop.work(self._measure, self._part.guard(self._measured))

    def _measured(self, samples: list[Sample] | None, error: BaseException | None) -> None:
        if error is not None and not isinstance(error, OSError):  # an import fails without a free descriptor
            raise error
        self.samples = samples or []
        self._loop.later(INTERVAL_NS, self._part.guard(self._refresh))

    def _measure(self) -> list[Sample]:
        versions = [_version(path) for path in self._certificates.values()]
        if versions != self._versions:
            readable = {use: path for use, path in self._certificates.items() if _version(path)}
            self._versions, self._validities = versions, list(_validities(readable))
        return [*_volumes(self._directories), *self._validities, *_auto_restore(self._restored)]


def _auto_restore(path: str) -> Iterator[Sample]:
    with suppress(OSError, ValueError), open(path, "rb") as file:
        restored_s, data_s = map(int, file.read(22).split())
        yield "quorate_auto_restore_timestamp_seconds", (), restored_s
        yield "quorate_auto_restore_data_timestamp_seconds", (), data_s


def _volumes(directories: dict[str, str]) -> Iterator[Sample]:
    seen = set()
    for name, path in directories.items():
        with suppress(OSError):
            found = os.statvfs(path)
            volume = os.stat(path).st_dev, found.f_blocks  # project quotas divide one device
            if found.f_blocks and volume not in seen:  # some file systems report no size
                seen.add(volume)
                yield "quorate_volume_free_bytes", (("volume", name),), found.f_bavail * found.f_frsize
                yield "quorate_volume_size_bytes", (("volume", name),), found.f_blocks * found.f_frsize


def _certificate_files(settings: MemberSettings) -> dict[str, str]:
    """Return the paths of the certificates in use, by label. Automatic certificates renew themselves."""
    client, peer = settings.client_tls, settings.peer_tls
    client_urls = [*settings.listen_client_urls, *settings.listen_client_http_urls, *settings.listen_metrics_urls]
    files: dict[str, str] = {}
    if any(url.is_secure for url in client_urls) and not client.self_signed:
        files |= {"server": client.cert_file, "client-ca": client.trusted_ca_file}
    if any(url.is_secure for url in settings.listen_peer_urls) and not peer.self_signed:
        files |= {"peer": peer.cert_file, "peer-client": peer.client_cert_file, "peer-ca": peer.trusted_ca_file}
    return {use: path for use, path in files.items() if path}


def _version(path: str) -> tuple[int, ...]:
    """Return what changes with a file's content. It is empty for a missing file, and for a pipe, which would block."""
    with suppress(OSError):
        file = os.stat(path)
        if stat.S_ISREG(file.st_mode):
            return file.st_ino, file.st_size, file.st_ctime_ns
    return ()


def _validities(files: dict[str, str]) -> Iterator[Sample]:
    found = {use: Validity.of_file(path) for use, path in files.items() if not use.endswith("-ca")}
    for use, signed in (("client-ca", ["server"]), ("peer-ca", ["peer", "peer-client"])):
        if use in files:
            needed = authorities(files[use], [found.get(each) for each in signed])
            found[use] = min(needed.values(), key=lambda each: each.end, default=None)
    for use, validity in found.items():
        if validity is not None:
            labels = (("certificate", use),)
            yield "quorate_certificate_not_before_timestamp_seconds", labels, validity.begin.timestamp()
            yield "quorate_certificate_not_after_timestamp_seconds", labels, validity.end.timestamp()
