"""Encrypts and decrypts the records of one TLS connection. This is the part of `engine` that is on the hot path.

It calls pyOpenSSL's C binding directly. pyOpenSSL's own methods allocate a buffer for each call, which cost a fifth of
the throughput of small reads. pyproject.toml limits pyOpenSSL's version because of that.
"""

from collections.abc import Callable
from typing import Any, Final

from quorate.tls import TlsError

RECORD_BYTES: Final = 16 << 10  # the most that one record carries
BUFFER_BYTES: Final = 80 << 10  # the records of one chunk of `pipe`
BUSY_RECORDS: Final = 1000  # after so many, a connection keeps OpenSSL's 34 KB of buffers instead of freeing them


class Records:
    """The record layer of a pyOpenSSL connection over memory buffers. Its methods raise TlsError."""

    def __init__(self, binding: Any, connection: Any, buffer: Any, no_data: Callable[[int], bytes | None]) -> None:
        """`buffer` has BUFFER_BYTES. `no_data` turns a result of SSL_read that is not positive into that of `read`."""
        self._lib = lib = binding.lib
        self._bio_read, self._bio_write = lib.BIO_read, lib.BIO_write
        self._ssl_read, self._ssl_write = lib.SSL_read, lib.SSL_write
        self._from_buffer = binding.ffi.from_buffer
        self._connection = connection  # owns the pointers
        self._ssl, self._incoming, self._outgoing = connection._ssl, connection._into_ssl, connection._from_ssl
        self._buffer = buffer
        self._bytes = binding.ffi.buffer(buffer)
        self._no_data = no_data
        self._count = 0

    def feed(self, data: bytes) -> None:
        """Take bytes from the peer."""
        size: int = self._bio_write(self._incoming, data, len(data))
        if size != len(data):
            raise MemoryError

    def output(self) -> bytes:
        """Take the bytes that are to be sent."""
        size: int = self._bio_read(self._outgoing, self._buffer, BUFFER_BYTES)
        data: bytes = self._bytes[:size] if size > 0 else b""
        return data + self.output() if size == BUFFER_BYTES else data

    def read(self) -> bytes | None:
        """Return the data of the next record: None if it has none, and empty if the peer has closed the session."""
        self._count_record()
        size: int = self._ssl_read(self._ssl, self._buffer, RECORD_BYTES)
        if size <= 0:
            return self._no_data(size)
        data: bytes = self._bytes[:size]
        return data

    def encrypt(self, data: bytes, start: int, end: int) -> bytes:
        """Return the records for data[start:end], which is not empty."""
        self._count_record()
        size: int = self._ssl_write(self._ssl, self._from_buffer(data) + start if start else data, end - start)
        if size != end - start:
            self._lib.ERR_clear_error()
            raise TlsError("tls: use of closed connection")
        return self.output()

    def _count_record(self) -> None:
        self._count += 1
        if self._count == BUSY_RECORDS and hasattr(self._lib, "SSL_clear_mode"):
            self._lib.SSL_clear_mode(self._ssl, self._lib.SSL_MODE_RELEASE_BUFFERS)
