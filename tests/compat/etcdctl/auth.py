"""Starts a member with authentication enabled, and invalidates its tokens."""

from collections.abc import Iterator
from contextlib import contextmanager

from quorate.client import BlockingClient
from tests.compat.members import running_single
from tests.support.oracle import Member


@contextmanager
def member_with_auth(kind: str) -> Iterator[Member]:
    """Run a member with authentication enabled and a root user."""
    with running_single(kind, flags=["--bcrypt-cost=4"]) as member:
        with BlockingClient(member.endpoint) as client:
            client.user_add("root", "toor")
            client.user_grant_role("root", "root")
            client.auth_enable()
        yield member


def invalidate_tokens(member: Member) -> None:
    """Invalidate all of root's tokens by setting root's password again to the same value."""
    with BlockingClient(member.endpoint, user="root", password="toor") as root:
        root.user_change_password("root", "toor")
