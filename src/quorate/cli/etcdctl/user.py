"""The `user` commands. Scripts change users by the hundred, so those commands do not import protobuf."""

import sys
from itertools import takewhile

from quorate.base.gotext import SPACES
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import bad_args
from quorate.client import kv_codec
from quorate.client.kv_codec import Request
lazy from quorate.cli.framework.terminal import ask
lazy from quorate.client import methods
lazy from quorate.proto import rpc_pb2 as pb


def _new_password(context: Context, name: str) -> str:
    if not context.on("interactive"):
        return "".join(takewhile(lambda char: char not in SPACES, sys.stdin.readline().lstrip(SPACES)))
    first = ask(f"Password of {name}: ")
    if not first:
        raise bad_args("empty password")
    if ask(f"Type password of {name} again for confirmation: ") != first:
        raise bad_args("given passwords are different")
    return first


def user_add(context: Context) -> None:
    name = context.expect(1, "user add command requires user name as its argument")[0]
    password = ""
    no_password = context.on("no-password")
    if not no_password:
        password = context.text("new-user-password")
        if not password and ":" in name:
            name, _, password = name.partition(":")
            if not name:
                raise bad_args("empty user name is not allowed")
        elif not password:
            password = _new_password(context, name)
    options = Request(kv_codec.USER_OPTIONS_FIELDS, no_password=no_password)
    request = Request(kv_codec.USER_ADD_FIELDS, name=name.encode(), password=password.encode(), options=options)
    context.answer("user-add", context.method("USER_ADD"), request, name, limited=False)


def user_delete(context: Context) -> None:
    name = context.expect(1, "user delete command requires user name as its argument")[0]
    request = Request(kv_codec.USER_DELETE_FIELDS, name=name.encode())
    context.answer("user-delete", context.method("USER_DELETE"), request, name, limited=False)


def user_get(context: Context) -> None:
    """Show a user's roles, with --detail their permissions."""
    name = context.expect(1, "user get command requires user name as its argument")[0]
    answer = context.call(methods.USER_GET, pb.AuthUserGetRequest(name=name), limited=False)
    if not context.on("detail"):
        context.printer.show("user-get", answer, name)
        return
    context.print(f"User: {name}\n")
    for role in answer.roles:
        context.print("\n")
        request = pb.AuthRoleGetRequest(role=role)
        context.answer("role-get", methods.ROLE_GET, request, role, limited=False)


def user_list(context: Context) -> None:
    context.expect(0, "user list command requires no arguments")
    context.answer("user-list", methods.USER_LIST, pb.AuthUserListRequest(), limited=False)


def user_passwd(context: Context) -> None:
    name = context.expect(1, "user passwd command requires user name as its argument")[0]
    request = Request(kv_codec.USER_PASSWORD_FIELDS, name=name.encode(), password=_new_password(context, name).encode())
    context.answer("user-passwd", context.method("USER_CHANGE_PASSWORD"), request, limited=False)


def user_grant(context: Context) -> None:
    user, role = context.expect(2, "user grant command requires user name and role name as its argument")
    request = Request(kv_codec.USER_GRANT_FIELDS, user=user.encode(), role=role.encode())
    context.answer("user-grant", context.method("USER_GRANT_ROLE"), request, user, role, limited=False)


def user_revoke(context: Context) -> None:
    user, role = context.expect(2, "user revoke-role requires user name and role name as its argument")
    request = Request(kv_codec.USER_REVOKE_FIELDS, name=user.encode(), role=role.encode())
    context.answer("user-revoke", context.method("USER_REVOKE_ROLE"), request, user, role, limited=False)
