"""Runs Quorate's etcdctl inside the test process, which saves up to half a second of imports per command.

test_etcd_releases.py also runs each diagnostic command as a separate process.
"""

from __future__ import annotations

import io
import os
from contextlib import redirect_stderr, redirect_stdout
from subprocess import CompletedProcess
from unittest.mock import patch

from quorate.cli.etcdctl import main
from tests.support.oracle import Member, environment


def etcdctl(member: Member, *args: str) -> CompletedProcess[str]:
    """Run an etcdctl command against a member. The command must exit on its own, and must not read stdin."""
    stdout, stderr = [io.TextIOWrapper(io.BytesIO(), "utf-8", newline="") for _ in range(2)]
    with patch.dict(os.environ, environment(), clear=True), redirect_stdout(stdout), redirect_stderr(stderr):
        status = main.run([f"--endpoints={member.endpoint}", *args])
    stdout.seek(0)
    stderr.seek(0)
    return CompletedProcess(args, status, stdout.read(), stderr.read())
