"""The declaration of `quorate version`."""

from __future__ import annotations

from quorate.cli.framework.command import Command

VERSION = Command(
    "version",
    "Print the versions of Quorate, etcd and Python",
    "version.command:run",
    long="Print the version of Quorate, the etcd version that it is compatible with, and the Python version.",
    example="quorate version\nquorate version -w json",
    exact=0,
    plain=True,
)
