"""`endpoint health`, `endpoint status` and `endpoint hashkv`."""

from __future__ import annotations

import sys
import time
from typing import Any, NamedTuple

from quorate import errors
from quorate.base.gotext import format_duration
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.printers import ALARMS
from quorate.cli.etcdctl.session import CallError
from quorate.cli.framework.program import ERROR, ExitError
from quorate.client import methods
from quorate.client.method import Message, Method
from quorate.proto import rpc_pb2 as pb


class Health(NamedTuple):
    """The result of `endpoint health` for one endpoint."""

    endpoint: str
    health: bool
    took: str
    error: str


def selected_endpoints(context: Context) -> list[str]:
    """Return the endpoints to query: the given ones, or with --cluster all client URLs of the members."""
    context.prepare()
    if not context.on("cluster"):
        return context.endpoints()
    failure = "failed to fetch endpoints from etcd cluster member list: {}"
    answer = context.call(methods.MEMBER_LIST, pb.MemberListRequest(linearizable=True), wrap=failure)
    return [url for member in answer.members for url in member.clientURLs]


def health(context: Context) -> None:
    """Read a key through all endpoints concurrently, and print the results in the order of their arrival."""
    from threading import Thread

    endpoints = selected_endpoints(context)
    found: list[Health] = []
    sessions = [context.open([endpoint], "client") for endpoint in endpoints]
    limit_s = context.command_timeout_s

    def ask(number: int) -> None:
        started_ns = time.monotonic_ns()
        error = ""
        try:
            sessions[number].call(methods.RANGE, pb.RangeRequest(key=b"health"), limit_s)
        except CallError as failed:
            if failed.text != errors.PERMISSION_DENIED_ERROR.text:
                error = failed.text
        took = format_duration(time.monotonic_ns() - started_ns)
        if not error:
            try:
                alarms = sessions[number].call(methods.ALARM_LIST, pb.AlarmRequest(), limit_s).alarms
                if alarms:
                    error = "Active Alarm(s): " + "".join([f"{ALARMS.get(each.alarm, 'UNKNOWN')} " for each in alarms])
            except CallError:
                error = "Unable to fetch the alarm list"
        found.append(Health(endpoints[number], not error, took, error))

    threads = [Thread(target=ask, args=(number,)) for number in range(len(endpoints))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    context.printer.show("endpoint-health", found)
    if any(each.error for each in found):
        raise ExitError(ERROR, "unhealthy cluster")


def _each(context: Context, what: str, method: Method[Any], request: Message) -> tuple[list[Any], str]:
    found = []
    problem = ""
    for endpoint in selected_endpoints(context):
        session = context.open([endpoint])
        try:
            found.append((endpoint, session.call(method, request, context.command_timeout_s)))
        except CallError as error:
            problem = error.text
            sys.stderr.write(f"Failed to get the {what} of endpoint {endpoint} ({problem})\n")
        session.close()
    return found, problem


def status(context: Context) -> None:
    found, problem = _each(context, "status", methods.STATUS, pb.StatusRequest())
    context.printer.show("endpoint-status", found)
    if problem:
        raise ExitError(ERROR)


def hashkv(context: Context) -> None:
    found, problem = _each(context, "hash", methods.HASH_KV, pb.HashKVRequest(revision=context.number("rev")))
    context.printer.show("endpoint-hashkv", found)
    if problem:
        raise ExitError(ERROR, problem)
