"""Reads configuration, certificate and key files, whose size is bounded."""

import errno
from typing import Final

MAX_BYTES: Final = 64 << 20  # far above the largest revocation lists


def read_small_file(path: str) -> bytes:
    """Return a file's content. Raises OSError, also if it is too large, as a database that was given by mistake."""
    content = bytearray()
    with open(path, "rb") as file:
        while chunk := file.read1():  # read(MAX_BYTES) would allocate that much, which --memory-mlock makes resident
            content += chunk
            if len(content) > MAX_BYTES:
                raise OSError(errno.EFBIG, f"the file is larger than {MAX_BYTES >> 20} MiB", path)
    return bytes(content)
