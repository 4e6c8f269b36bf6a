"""Warns at the start if the platform lacks something, so that the member falls back to a much slower method."""

from typing import Final

import google_crc32c
from google.protobuf.internal import api_implementation

from quorate.interfaces import Log
from quorate.runtime.mapping import mincore_error

_CALLER: Final = "etcdmain/etcd.go"


def warn_about_fallbacks(log: Log) -> None:
    """Log one warning for each fallback that is in use."""
    if error := mincore_error():
        text = "the system call mincore is not available, so reads of uncached data delay other requests"
        advice = "allow mincore; with systemd, add the line SystemCallFilter=mincore to the unit"
        log.warn(_CALLER, text, error=error, advice=advice)
    if google_crc32c.implementation == "python":
        text = "the package google-crc32c runs in pure Python, so writes are much slower and delay other requests"
        advice = "install libstdc++, and a build of google-crc32c that has its C extension"
        log.warn(_CALLER, text, advice=advice)
    if api_implementation.Type() == "python":
        text = "the package protobuf runs in pure Python, so requests are slower"
        advice = "unset PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION, or install a build of protobuf that has its C extension"
        log.warn(_CALLER, text, advice=advice)
