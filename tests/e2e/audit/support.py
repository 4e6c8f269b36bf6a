"""Helpers for members with an audit log."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from quorate.client.blocking import BlockingClient as Client
from tests.support.oracle import LONG_TIMEOUT_FLAGS, Member, run

ROOT = {"user": "root", "password": "root-secret", "timeout_s": 25}


def audit(member: Member) -> Member:
    member.flags += [f"--audit-log={member.owned}/audit.log", "--bcrypt-cost=4"]
    return member


def lines(member: Member) -> list[dict[str, Any]]:
    """Return the complete records that the member's audit log has so far."""
    return [json.loads(line) for line in Path(member.owned, "audit.log").read_bytes().split(b"\n")[:-1]]


def enable_auth(member: Member, *users: str) -> None:
    """Enable authentication with root and `users`. Each of `users` may read and write under /<user name>/."""
    with Client(member.endpoint, timeout_s=25) as client:
        for user in ("root", *users):
            client.user_add(user, f"{user}-secret")
            client.role_add(user)
            client.role_grant(user, "readwrite", f"/{user}/", prefix=True)
            client.user_grant_role(user, user)
        client.auth_enable()


def blame(member: Member, *args: str, user: str = "") -> subprocess.CompletedProcess[str]:
    flags = [f"--endpoints={member.endpoint}", *LONG_TIMEOUT_FLAGS, *([f"--user={user}:{user}-secret"] if user else [])]
    return run(sys.executable, "-m", "quorate", "blame", *flags, *args)
