"""Users, roles and permissions: data for the Users page, and the ranges that the current user may read."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from quorate.client import Client, EtcdError
from quorate.client.paging import Ranges
from quorate.client.ranges import prefix_end
from quorate.console.browse import joined
from quorate.console.urls import range_json
from quorate.errors import USER_NOT_FOUND
from quorate.ops.probe.access import Access
from quorate.ops.probe.cluster import asks_for_users
from quorate.proto.auth_pb2 import Permission
from quorate.tls.validity import Validity

USER_LOOKUP_TIMEOUT_S = 1.0  # timeout for confirming the user named in a client certificate
BATCH_SIZE = 8  # concurrent user or role lookups
KINDS = {Permission.READ: "read", Permission.WRITE: "write", Permission.READWRITE: "read and write"}


async def list_all(client: Client) -> dict[str, Any]:
    """Return all users and roles, for JSON. Raises EtcdError."""
    names, roles = await asyncio.gather(client.users(), client.roles())
    of_users = await _each(client.user_get, names)
    of_roles = await _each(client.role_get, roles)
    return {
        "enabled": await asks_for_users(client),
        "users": [{"name": name, "roles": owned} for name, owned in zip(names, of_users, strict=True)],
        "roles": [
            {"name": name, "permissions": [_as_json(each) for each in owned]}
            for name, owned in zip(roles, of_roles, strict=True)
        ],
    }


async def _each[T](fetch: Callable[[str], Awaitable[list[T]]], names: list[str]) -> list[list[T]]:
    """Look up each name, a few at a time, because upstream etcd sends these requests through its Raft log."""
    results: list[list[T]] = []
    for at in range(0, len(names), BATCH_SIZE):
        results += await asyncio.gather(*[fetch(name) for name in names[at : at + BATCH_SIZE]])
    return results


async def name(client: Client, access: Access) -> str:
    """Return the current etcd user, or "". A certificate's name counts only if the cluster confirms it in time."""
    certified = "" if access.name() else _certified(access)
    if certified:
        with suppress(EtcdError):
            await client.user_get(certified, timeout_s=USER_LOOKUP_TIMEOUT_S)
            return certified
    return access.name()


async def readable(client: Client, access: Access) -> Ranges:
    """Return the ranges that the current user may read; none if there is no such user. Raises EtcdError."""
    return joined([(each.key, each.range_end or each.key + b"\0") for each in await _read_permissions(client, access)])


async def readable_prefixes(client: Client, access: Access) -> list[bytes]:
    """Return the prefixes that the current user's roles may read, sorted. Raises EtcdError."""
    permissions = await _read_permissions(client, access)
    return sorted({each.key for each in permissions if each.range_end == prefix_end(each.key)})


async def _read_permissions(client: Client, access: Access) -> list[Permission]:
    user = access.name() or _certified(access)
    if not user:
        return []
    try:
        owned = await client.user_get(user)
    except EtcdError as error:
        if error.text != USER_NOT_FOUND.text:
            raise
        return []
    roles = await _each(client.role_get, owned)
    return [each for role in roles for each in role if each.permType != Permission.WRITE]


def _certified(access: Access) -> str:
    """Return the client certificate's common name, or "". With --client-cert-auth, it is the user name."""
    shown = Validity.of_file(access.tls.cert_file) if access.tls is not None else None
    return shown.chain[0].identity.common_name if shown is not None else ""


def _as_json(permission: Permission) -> dict[str, str]:
    keys = range_json(permission.key, permission.range_end) or {"scope": "key", "key": "", "end": ""}
    return {"kind": KINDS[permission.permType], **keys}
