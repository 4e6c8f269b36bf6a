"""`member add`, `remove`, `update`, `list` and `promote`, and `move-leader`."""

import sys

from quorate.base.gotext import quote
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.endpoint import ask_each
from quorate.cli.etcdctl.kv import serializable
from quorate.cli.framework.flags import parse_uint64
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.client import methods
from quorate.proto import rpc_pb2 as pb
lazy from quorate.base.urls import UrlError, parse_urls


def add(context: Context) -> None:
    """Add a member, and print the settings to start it with."""
    args = context.args
    if not args:
        raise bad_args("member name not provided")
    if len(args) > 1:
        hints = [f", did you mean --peer-urls={word}" for word in args if word.lower().startswith("http")]
        raise bad_args("too many arguments" + "".join(hints))
    urls = context.text("peer-urls")
    if not urls:
        raise bad_args("member peer urls not provided")
    check_urls(urls.split(","))
    request = pb.MemberAddRequest(peerURLs=urls.split(","), isLearner=context.on("learner"))
    answer = context.answer("member-add", methods.MEMBER_ADD, request)
    if context.printer.name == "simple":
        context.print(
            f"\nETCD_NAME={quote(args[0])}\nETCD_INITIAL_CLUSTER={quote(initial_cluster(answer, args[0]))}\n"
            f'ETCD_INITIAL_ADVERTISE_PEER_URLS={quote(urls)}\nETCD_INITIAL_CLUSTER_STATE="existing"\n'
        )


def initial_cluster(answer: pb.MemberAddResponse, name: str) -> str:
    """Return the new member's --initial-cluster. The response lacks that member's name, so `name` is used."""
    names = {member.ID: member.name for member in answer.members} | {answer.member.ID: name}
    return ",".join([f"{names[member.ID]}={url}" for member in answer.members for url in member.peerURLs])


def check_urls(urls: list[str]) -> None:
    """Reject the URLs that etcd's client rejects before it sends the request."""
    try:
        parse_urls(urls)
    except UrlError as error:
        raise ExitError(ERROR, str(error)) from None


def _member_id(context: Context) -> int:
    context.expect(1, "member ID is not provided")
    try:
        return parse_uint64(context.args[0], 16)
    except ValueError as error:
        raise bad_args(f"bad member ID arg ({error}), expecting ID in Hex") from None


def remove(context: Context) -> None:
    number = _member_id(context)
    context.answer("member-remove", methods.MEMBER_REMOVE, pb.MemberRemoveRequest(ID=number), number)


def update(context: Context) -> None:
    number = _member_id(context)
    urls = context.text("peer-urls")
    if not urls:
        raise bad_args("member peer urls not provided")
    request = pb.MemberUpdateRequest(ID=number, peerURLs=urls.split(","))
    context.answer("member-update", methods.MEMBER_UPDATE, request, number)


def list_all(context: Context) -> None:
    linearizable = not serializable(context.text("consistency"))
    context.answer("member-list", methods.MEMBER_LIST, pb.MemberListRequest(linearizable=linearizable))


def promote(context: Context) -> None:
    number = _member_id(context)
    context.answer("member-promote", methods.MEMBER_PROMOTE, pb.MemberPromoteRequest(ID=number), number)


def move_leader(context: Context) -> None:
    """Find the leader among the endpoints, and ask it to transfer leadership."""
    context.expect(1, "move-leader command needs 1 argument")
    try:
        target = parse_uint64(context.args[0], 16)
    except ValueError as error:
        raise bad_args(str(error)) from None
    context.prepare()
    endpoints = context.endpoints()
    failure = None
    for endpoint, status, failed, _ in ask_each(context, endpoints, methods.STATUS, pb.StatusRequest()):
        if failed is not None:
            failure = failed
            if len(endpoints) > 1:
                sys.stderr.write(f"Failed to get the status of endpoint {endpoint} ({failed.text})\n")
        elif status.header.member_id == status.leader:
            request = pb.MoveLeaderRequest(targetID=target)
            answer = context.open([endpoint]).call(methods.MOVE_LEADER, request, context.command_timeout_s)
            context.printer.show("move-leader", answer, status.leader, target)
            return
    raise failure or bad_args(f"no leader endpoint given at [{' '.join(endpoints)}]")
