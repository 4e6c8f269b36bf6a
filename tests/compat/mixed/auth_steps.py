"""The steps of the walk that change and read users and roles. Root is never changed, because the walk needs it."""

import base64
import random

import bcrypt

from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import Permission
from tests.compat.mixed.requests import AREAS, ODD_KEYS, UNKNOWN_ENUMS, area_end, numbered
from tests.compat.mixed.session import ANONYMOUS, PASSWORD, ROOT, STALE, Session

USERS = ["u0", "u1", "u2", "u3"]  # each has a role of its own name, for its area
ROLES = ["r0", "r1", "R2", "r\u00e9"]  # these get random permissions
MOST_PERMISSIONS = 90
HASH = bcrypt.hashpw(PASSWORD.encode(), b"$2a$04$" + b"." * 22)


def any_caller(session: Session) -> str:
    return session.rng.choices([*USERS, ROOT, STALE, ANONYMOUS], [15, 15, 15, 15, 34, 4, 2])[0]


def _admin(session: Session) -> str:
    return ROOT if session.rng.random() < 0.85 else any_caller(session)


def set_up(session: Session) -> None:
    """Create the users and roles that are missing, and give each user its own area and one of the random roles."""
    for name in (*USERS, *ROLES):
        session.write("Auth/RoleAdd", pb.AuthRoleAddRequest(name=name))
    for name in (ROOT, *USERS):
        session.write("Auth/UserAdd", pb.AuthUserAddRequest(name=name, password=PASSWORD))
        session.write("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name))
    for name, area, role in zip(USERS, AREAS, ROLES, strict=True):
        own = Permission(permType=Permission.READWRITE, key=area, range_end=area_end(area))
        session.write("Auth/RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=name, perm=own))
        session.write("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=role))


def enable(session: Session) -> None:
    if session.write("Auth/AuthEnable", pb.AuthEnableRequest()):
        session.reached["authentication enabled"] += 1


def disable(session: Session) -> None:
    if session.write("Auth/AuthDisable", pb.AuthDisableRequest()):
        session.reached["authentication disabled"] += 1


def _permission(rng: random.Random) -> Permission:
    """Return a permission. There are few start keys, so that many permissions of a role share theirs."""
    area, start = rng.choice(AREAS), rng.choice([0, 0, 4, 20])
    key = rng.choice(ODD_KEYS) if rng.random() < 0.05 else numbered(area, start)
    ends = [b"", numbered(area, start + rng.randrange(-1, 24)), area_end(area), b"\0"]
    kind = rng.choice(UNKNOWN_ENUMS) if rng.random() < 0.05 else rng.randrange(3)
    return Permission(permType=kind, key=key, range_end=rng.choices(ends, [20, 75, 4, 1])[0])


def change_role(session: Session) -> None:
    """Grant new permissions, grant held ones again with another type, and revoke some."""
    rng = session.rng
    # The first role is chosen most often, so that it becomes large in a short run too.
    name = rng.choice([ROLES[0], rng.choice(ROLES)])
    get = pb.AuthRoleGetRequest(role=name)
    role = session.read("Auth/RoleGet", get)
    if role is None or len(role.perm) > MOST_PERMISSIONS:
        session.write("Auth/RoleDelete", pb.AuthRoleDeleteRequest(role=name))
        session.write("Auth/RoleAdd", pb.AuthRoleAddRequest(name=name))
        session.write("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=rng.choice(USERS), role=name))
        return
    held = rng.sample(list(role.perm), min(len(role.perm), 4))
    grants = [_permission(rng) for _ in range(rng.randrange(4, 20))]
    grants += [Permission(permType=rng.randrange(3), key=old.key, range_end=old.range_end) for old in held[1:]]
    rng.shuffle(grants)
    requests = [pb.AuthRoleGrantPermissionRequest(name=name, perm=grant) for grant in grants]
    session.write_as_root("Auth/RoleGrantPermission", requests)
    session.reached["regrants"] += len(held[1:])
    old = held[0] if held and rng.random() < 0.8 else _permission(rng)
    revoke = pb.AuthRoleRevokePermissionRequest(role=name, key=old.key, range_end=old.range_end)
    if session.write("Auth/RoleRevokePermission", revoke, _admin(session)):
        session.reached["revoked permissions"] += 1
    session.read("Auth/RoleGet", get)


def change_user(session: Session) -> None:
    rng, caller = session.rng, _admin(session)
    name, role = rng.choice([*USERS, "guest", ""]), rng.choice([*ROLES, "missing"])
    pick = rng.random()
    if pick < 0.4:
        session.write("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=role), caller)
    elif pick < 0.8:
        session.write("Auth/UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=name, role=role), caller)
    else:
        session.write("Auth/UserDelete", pb.AuthUserDeleteRequest(name=name), caller)
        add = pb.AuthUserAddRequest(name=name, password=PASSWORD)
        add.options.no_password = name == "guest"
        session.write("Auth/UserAdd", add)
        session.write("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name))


def _odd_base64(rng: random.Random) -> str:
    """Return the password's hash in base64, mostly with a defect that some decoders accept."""
    text = base64.b64encode(HASH + rng.choice([b"", b"", b"\xff", b"\xfb\xff"])).decode()
    bare, at = text.rstrip("="), rng.choice([0, 4, rng.randrange(len(text)), len(text) - 1, len(text)])
    inserted = text[:at] + rng.choice(["\n", "\r\n", " ", "=", "\0", "-", "\u00e9"]) + text[at:]
    spare_bits = bare[:-1] + "x" + text[len(bare) :]
    return rng.choice([text, bare, text + "=" * rng.randint(1, 4), text + "==", text + text, inserted, spare_bits, ""])


def change_password(session: Session) -> None:
    """Set hashes in odd base64, compare whether the user can log in with each, and restore the password."""
    name = session.rng.choice(USERS)
    for _ in range(4):
        change = pb.AuthUserChangePasswordRequest(name=name, hashedPassword=_odd_base64(session.rng))
        accepted = session.write("Auth/UserChangePassword", change)
        session.reached["accepted password hashes" if accepted else "refused password hashes"] += 1
        session.read("Auth/Authenticate", pb.AuthenticateRequest(name=name, password=PASSWORD), ANONYMOUS)
    session.write("Auth/UserChangePassword", pb.AuthUserChangePasswordRequest(name=name, password=PASSWORD))


def read(session: Session) -> None:
    rng = session.rng
    method, request = rng.choice([
        ("Auth/UserGet", pb.AuthUserGetRequest(name=rng.choice([*USERS, ROOT, "guest", ""]))),
        ("Auth/RoleGet", pb.AuthRoleGetRequest(role=rng.choice([*ROLES, *USERS, ROOT]))),
        ("Auth/UserList", pb.AuthUserListRequest()),
        ("Auth/RoleList", pb.AuthRoleListRequest()),
    ])  # fmt: skip
    session.read(method, request, any_caller(session))
