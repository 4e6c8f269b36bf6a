"""The simulated administrator, who sets up users and roles and keeps changing them under load.

Changes are random, but most of them restore the standard setup, so most of the other clients' requests stay permitted.
"""

from typing import Final

from google.protobuf.message import Message

from quorate.base.units import MILLISECOND
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from quorate.sim.auth_model import ROOT, Auth
from quorate.sim.clients import LEASED, LEASED_END, PASSWORD, PREFIX, PREFIX_END, Client, Script

USERS: Final = ("alice", "bob")
_ROLES: Final = {"keys": (PREFIX, PREFIX_END), "leases": (LEASED, LEASED_END)}
# No two start at the same key, because the model does not know how etcd orders those.
_RANGES: Final = (*_ROLES.values(), (b"a", b"\0"), (b"k0", b"k1"), (b"k1", b"k2"), (b"k2", b"l"), (b"z0", b"z3"))


def set_up_script(client: Client) -> Script:
    """Create the standard users and roles, and enable authentication."""
    while (request := missing(client.world.model.auth)) is not None:
        yield client.call(request)


def auth_script(client: Client, users: list[Client]) -> Script:
    """Change users, roles and permissions. Sometimes one of the `users` tries to. They often log in afterwards."""
    rng, world = client.rng, client.world
    while world.active:
        yield 1 + int(rng.expovariate(1 / world.plan.auth_gap_ns))
        request = missing(world.model.auth)
        if request is None or rng.random() < 0.15:
            request = _random_change(client)
        caller = rng.choice(users) if rng.random() < 0.1 else client
        yield caller.call(request, timeout_ns=300 * MILLISECOND)
        for user in users if rng.random() < 0.7 else []:
            user.log_in()


def missing(auth: Auth) -> Message | None:
    """Return the next request towards the standard setup, or None if that is complete."""
    if ROOT not in auth.roles:
        return pb.AuthUserAddRequest(name=ROOT, password=PASSWORD)
    if not auth.roles[ROOT]:
        return pb.AuthUserGrantRoleRequest(user=ROOT, role=ROOT)
    if not auth.enabled:
        return pb.AuthEnableRequest()
    for role, (key, end) in _ROLES.items():
        if role not in auth.grants:
            return pb.AuthRoleAddRequest(name=role)
        if (key, end, Permission.READWRITE) not in auth.grants[role]:
            perm = Permission(permType=Permission.READWRITE, key=key, range_end=end)
            return pb.AuthRoleGrantPermissionRequest(name=role, perm=perm)
    for name in USERS:
        if name not in auth.roles:
            return pb.AuthUserAddRequest(name=name, password=PASSWORD)
        if ROOT in auth.roles[name]:
            return pb.AuthUserRevokeRoleRequest(name=name, role=ROOT)
        for role in _ROLES:
            if role not in auth.roles[name]:
                return pb.AuthUserGrantRoleRequest(user=name, role=role)
    return None


def _random_change(client: Client) -> Message:
    rng = client.rng
    name, role = rng.choice(USERS), rng.choice(list(_ROLES))
    key, end = _ROLES[role] if rng.random() < 0.7 else rng.choice((*_RANGES, (client.key(), b"")))
    perm = Permission(permType=rng.choice(("READ", "WRITE", "READWRITE")), key=key, range_end=end)
    changes: list[tuple[int, Message]] = [
        (8, pb.AuthRoleGrantPermissionRequest(name=role, perm=perm)),
        (6, pb.AuthRoleRevokePermissionRequest(role=role, key=key, range_end=end)),
        (4, pb.AuthUserRevokeRoleRequest(name=name, role=role)),
        (1, pb.AuthUserGrantRoleRequest(user=name, role=rng.choice((role, ROOT)))),
        (1, pb.AuthUserChangePasswordRequest(name=name, password=PASSWORD)),
        (1, pb.AuthUserDeleteRequest(name=name)),
        (1, pb.AuthRoleDeleteRequest(role=role)),
        (1, pb.AuthDisableRequest()),
    ]
    return rng.choices(changes, [weight for weight, _ in changes])[0][1]
