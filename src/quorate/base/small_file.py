"""Reads configuration, certificate and key files, whose size is bounded."""

import errno
from typing import Final

MAX_BYTES: Final = 64 << 20  # far above the largest revocation lists


def read_small_file(path: str) -> bytes:
    """Return a file's content. Raises OSError, also if it is too large, as a database that was given by mistake."""
    with open(path, "rb") as file:
        content = file.read(MAX_BYTES + 1)
    if len(content) > MAX_BYTES:
        raise OSError(errno.EFBIG, f"the file is larger than {MAX_BYTES >> 20} MiB", path)
    return content
