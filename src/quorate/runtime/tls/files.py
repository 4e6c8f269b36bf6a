"""Reloads certificate files that are replaced while a member runs.

Each use checks the file with stat, and reads it again if it has changed. A stat cannot detect a second change within
the clock's resolution, so a file that is younger than `SETTLED_NS` is read every time.
"""

import os
import time
from typing import Final

from quorate.errors import path_error
from quorate.interfaces import Log
from quorate.tls import TlsError
from quorate.tls.certificate import Certificate
from quorate.tls.pem import KeyPair, malformed_blocks, pem_blocks, read_file, system_roots
from quorate.tls.verify import CertPool

SETTLED_NS: Final = 2 * 10**9
CALLER: Final = "transport/listener.go"


class WatchedFile:
    """A file's content, read again when the file has changed."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.content = b""
        self.version = 0
        """Incremented whenever the content changes."""

        self._stamp: tuple[int, int, int, int] | None = None

    def refresh(self) -> int:
        """Reload the file if it has changed, and return `version`. Raises TlsError if it cannot be read."""
        try:
            stat = os.stat(self.path)
            stamp = (stat.st_ino, stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns)
            if stamp == self._stamp:
                return self.version
            content = read_file(self.path)
        except OSError as error:
            self._stamp = None
            raise TlsError(path_error("open", self.path, error)) from None
        age_ns = time.time_ns() - max(stat.st_mtime_ns, stat.st_ctime_ns)
        self._stamp = stamp if age_ns > SETTLED_NS and len(content) == stat.st_size else None
        if content != self.content or not self.version:
            self.content = content
            self.version += 1
        return self.version


class WatchedPair:
    """A certificate and its key."""

    def __init__(self, cert_file: str, key_file: str) -> None:
        """Raises TlsError."""
        self.files = cert_file, key_file
        self._cert, self._key = WatchedFile(cert_file), WatchedFile(key_file)
        self._versions = self._cert.refresh(), self._key.refresh()
        self._pair = KeyPair(self._cert.content, self._key.content)

    def current(self, log: Log, role: str) -> KeyPair:
        """Return the files' current pair. Logs and raises TlsError; `role` ("peer" or "client") is for the log."""
        try:
            versions = self._cert.refresh(), self._key.refresh()
            if versions != self._versions:
                self._pair, self._versions = KeyPair(self._cert.content, self._key.content), versions
        except TlsError as error:
            absent = str(error).endswith("no such file or directory")
            text = f"failed to find {role} cert files" if absent else f"failed to create {role} certificate"
            log.warn(CALLER, text, cert_file=self._cert.path, key_file=self._key.path, error=str(error))
            raise
        return self._pair


class TrustedCas:
    """The CAs of a file, or the system's if there is no file.

    etcd reads the file only at the start, so it keeps working when the file is deleted or half written. Here the
    previous CAs stay in use in that case.
    """

    def __init__(self, path: str, log: Log) -> None:
        """Raises TlsError."""
        self._file = WatchedFile(path)
        self._log = log
        self._version = self._file.refresh() if path else 0
        self._pool = CertPool(self._parse()) if path else None
        self._malformed = malformed_blocks(self._file.content)  # skipped at the start, so they do not prevent a reload
        self._problem = ""

    def _parse(self) -> list[Certificate]:
        return [Certificate(data) for _, _, data in pem_blocks(self._file.content)]

    def current(self) -> CertPool:
        """Return the trusted certificates; it is a new pool after each change of the file."""
        if self._pool is None:
            self._pool = CertPool(system_roots())
        path = self._file.path
        try:
            if path and self._file.refresh() != self._version:
                self._version = self._file.version
                certificates = self._parse()
                malformed = malformed_blocks(self._file.content)
                if not certificates or malformed > self._malformed:
                    raise TlsError("the file is empty or has an incomplete certificate")
                self._pool, self._malformed = CertPool(certificates), malformed
                self._log.info(CALLER, "reloaded trusted CA file", path=path, certificates=len(certificates))
            self._problem = ""
        except TlsError as error:
            if str(error) != self._problem:
                self._problem = str(error)
                text = "failed to reload trusted CA file; still using the previous CAs"
                self._log.warn(CALLER, text, path=path, error=self._problem)
        return self._pool
