"""What plain and TLS connections both do with the asyncio transport of a socket."""

import asyncio
import os
import socket
from typing import Final

_write: Final = os.write


def prepare_socket(transport: asyncio.BaseTransport) -> int:
    """Turn off Nagle's algorithm. Return the file descriptor, or -1 if the transport has no socket."""
    plain = transport.get_extra_info("socket")
    if plain is None:
        return -1
    if plain.family != socket.AF_UNIX:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return int(plain.fileno())


def write(transport: asyncio.Transport, fd: int, data: bytes) -> None:
    """Write to a transport. With its descriptor instead of -1, do so now and not at the end of uvloop's iteration."""
    if fd >= 0 and transport.get_write_buffer_size() == 0 and not transport.is_closing():
        try:
            size = _write(fd, data)
        except OSError:
            size = 0  # the socket is full or broken; the transport's own write handles both
        if size == len(data):
            return
        data = data[size:]
    transport.write(data)
