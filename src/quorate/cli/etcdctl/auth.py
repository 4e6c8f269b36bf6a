"""The `auth` and `role` commands."""

import sys

from quorate import errors
from quorate.base.gotext import encode, quote
from quorate.base.permissions import Grant, grants_of, needs_revoke, override_warnings
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.session import CallError
from quorate.cli.framework.program import ExitError, bad_args
from quorate.client import methods
from quorate.client.errors import REJECTED_CODES
from quorate.client.ranges import prefix_end, range_text
from quorate.proto import auth_pb2
from quorate.proto import rpc_pb2 as pb

PERMISSIONS = {
    "READ": auth_pb2.Permission.READ,
    "WRITE": auth_pb2.Permission.WRITE,
    "READWRITE": auth_pb2.Permission.READWRITE,
}


def enable(context: Context) -> None:
    """Enable authentication. If the root role is missing, create it and grant it to the root user."""
    context.expect(0, "auth enable command does not accept any arguments")
    session, limit_s = context.session, context.command_timeout_s
    while True:
        try:
            session.call(methods.AUTH_ENABLE, pb.AuthEnableRequest(), limit_s)
            break
        except CallError as error:
            if error.text != errors.ROOT_ROLE_NOT_EXIST.text:
                raise
        session.call(methods.ROLE_ADD, pb.AuthRoleAddRequest(name="root"), limit_s)
        session.call(methods.USER_GRANT_ROLE, pb.AuthUserGrantRoleRequest(user="root", role="root"), limit_s)
    context.print("Authentication Enabled\n")


def disable(context: Context) -> None:
    context.expect(0, "auth disable command does not accept any arguments")
    context.call(methods.AUTH_DISABLE, pb.AuthDisableRequest())
    context.print("Authentication Disabled\n")


def status(context: Context) -> None:
    context.expect(0, "auth status command does not accept any arguments")
    context.answer("auth-status", methods.AUTH_STATUS, pb.AuthStatusRequest())


# Roles


def role_add(context: Context) -> None:
    name = context.expect(1, "role add command requires role name as its argument")[0]
    context.answer("role-add", methods.ROLE_ADD, pb.AuthRoleAddRequest(name=name), name, limited=False)


def role_delete(context: Context) -> None:
    name = context.expect(1, "role delete command requires role name as its argument")[0]
    context.answer("role-delete", methods.ROLE_DELETE, pb.AuthRoleDeleteRequest(role=name), name, limited=False)


def role_get(context: Context) -> None:
    name = context.expect(1, "role get command requires role name as its argument")[0]
    context.answer("role-get", methods.ROLE_GET, pb.AuthRoleGetRequest(role=name), name, limited=False)


def role_list(context: Context) -> None:
    context.expect(0, "role list command requires no arguments")
    context.answer("role-list", methods.ROLE_LIST, pb.AuthRoleListRequest(), limited=False)


def _permitted(context: Context, args: list[str]) -> tuple[bytes, bytes]:
    prefix, from_key = context.on("prefix"), context.on("from-key")
    key = encode(args[0])
    if prefix and from_key and (not key or len(args) == 1):
        raise bad_args("--from-key and --prefix flags are mutually exclusive")
    if not key:
        return b"\0", b"\0" if prefix or from_key else b""
    if len(args) > 1:
        if prefix or from_key:
            raise bad_args(f"unexpected endkey argument with --{'prefix' if prefix else 'from-key'} flag")
        return key, encode(args[1])
    return key, prefix_end(key) if prefix else b"\0" if from_key else b""


def role_grant(context: Context) -> None:
    args = context.args
    if len(args) < 3:
        raise bad_args("role grant command requires role name, permission type, and key [endkey] as its argument")
    kind = PERMISSIONS.get(args[1].upper())
    if kind is None:
        raise bad_args(f"invalid permission type: {args[1]}")
    key, end = _permitted(context, args[2:])
    permission = auth_pb2.Permission(permType=kind, key=key, range_end=end)
    request = pb.AuthRoleGrantPermissionRequest(name=args[0], perm=permission)
    held, wanted = _permissions(context, args[0]), Grant(kind, key, end)
    if needs_revoke(held, wanted):
        _replace(context, request)
    else:
        context.answer("role-grant", methods.ROLE_GRANT_PERMISSION, request, args[0], limited=False)
    for text in override_warnings(quote(args[0]), held, wanted, range_text):
        sys.stderr.write(f"Warning: {text}\n")


def _permissions(context: Context, role: str) -> list[Grant]:
    """Return a role's permissions. If the member rejects the read, return none, so that the grant reports the error."""
    try:
        found = context.session.call(methods.ROLE_GET, pb.AuthRoleGetRequest(role=role), quiet=True)
    except CallError as error:
        if error.code not in REJECTED_CODES:
            raise
        return []
    return grants_of(found.perm)


def _replace(context: Context, request: pb.AuthRoleGrantPermissionRequest) -> None:
    """Revoke a permission, then grant it. The notice comes first, because the process may be killed in between."""
    role, key, end = request.name, request.perm.key, request.perm.range_end
    keys = range_text(key, end)
    sys.stderr.write(f"Revoking the old permission on {keys} first. If this command is interrupted, run it again.\n")
    sys.stderr.flush()
    try:
        revoke = pb.AuthRoleRevokePermissionRequest(role=role, key=key, range_end=end)
        context.call(methods.ROLE_REVOKE_PERMISSION, revoke)
        context.answer("role-grant", methods.ROLE_GRANT_PERMISSION, request, role)
    except ExitError as error:
        text = f"{error.text}; role {quote(role)} may now have no permission on {keys}, or still the old one"
        raise ExitError(error.status, f"{text}. Run this command again") from None


def role_revoke(context: Context) -> None:
    args = context.args
    if len(args) < 2:
        raise bad_args("role revoke-permission command requires role name and key [endkey] as its argument")
    key, end = _permitted(context, args[1:])
    request = pb.AuthRoleRevokePermissionRequest(role=args[0], key=key, range_end=end)
    answer = context.call(methods.ROLE_REVOKE_PERMISSION, request, limited=False)
    context.printer.show("role-revoke", answer, args[0], encode(args[1]), end)
