"""`endpoint health`, `endpoint status` and `endpoint hashkv`."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import closing
from typing import Any, NamedTuple

from quorate import errors
from quorate.base.gotext import format_duration
from quorate.cli.etcdctl.connect import LoginError, log_in, new_session
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.printers import ALARMS
from quorate.cli.etcdctl.session import CallError, Session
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


class Reply(NamedTuple):
    """One endpoint's response to a call, or the error of its login or of the call."""

    endpoint: str
    response: Any
    error: ExitError | None
    took: str


def selected_endpoints(context: Context) -> list[str]:
    """Return the endpoints to query: the given ones, or with --cluster all client URLs of the members."""
    context.prepare()
    if not context.on("cluster"):
        return context.endpoints()
    failure = "failed to fetch endpoints from etcd cluster member list: {}"
    answer = context.call(methods.MEMBER_LIST, pb.MemberListRequest(linearizable=True), wrap=failure)
    return [url for member in answer.members for url in member.clientURLs]


def ask_each(context: Context, endpoints: list[str], method: Method[Any], request: Message) -> Iterator[Reply]:
    """Call the endpoints one at a time. Upstream exits at the first failed login; this does only if all logins fail."""
    failed_logins = 0
    for endpoint in endpoints:
        response = None
        error: ExitError | None = None
        with closing(new_session(context, [endpoint])) as session:
            started_ns = time.monotonic_ns()
            try:
                log_in(context, session)
                started_ns = time.monotonic_ns()
                response = session.call(method, request, context.command_timeout_s)
            except LoginError as failed:
                if len(endpoints) == 1:
                    raise
                error = failed
                failed_logins += 1
            except CallError as failed:
                error = failed
        yield Reply(endpoint, response, error, format_duration(time.monotonic_ns() - started_ns))
        if error is not None and failed_logins == len(endpoints):
            raise error


def _health_of(context: Context, session: Session) -> Health:
    endpoint, limit_s = session.endpoints[0], context.command_timeout_s
    try:
        log_in(context, session)
    except LoginError as failed:
        return Health(endpoint, False, "", failed.text)
    started_ns = time.monotonic_ns()
    error = ""
    try:
        session.call(methods.RANGE, pb.RangeRequest(key=b"health"), limit_s)
    except CallError as failed:
        if failed.text != errors.PERMISSION_DENIED_ERROR.text:
            error = failed.text
    took = format_duration(time.monotonic_ns() - started_ns)
    if not error:
        try:
            alarms = session.call(methods.ALARM_LIST, pb.AlarmRequest(), limit_s).alarms
            if alarms:
                error = "Active Alarm(s): " + "".join([f"{ALARMS.get(each.alarm, 'UNKNOWN')} " for each in alarms])
        except CallError:
            error = "Unable to fetch the alarm list"
    return Health(endpoint, not error, took, error)


def health(context: Context) -> None:
    """Read a key through all endpoints concurrently, and print the results in the order of their arrival."""
    from threading import Thread

    found: list[Health] = []

    def ask(session: Session) -> None:
        with closing(session):
            found.append(_health_of(context, session))

    sessions = [new_session(context, [endpoint], "client") for endpoint in selected_endpoints(context)]
    threads = [Thread(target=ask, args=(session,)) for session in sessions]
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
    for endpoint, response, error, _ in ask_each(context, selected_endpoints(context), method, request):
        if error is None:
            found.append((endpoint, response))
        else:
            problem = error.text
            sys.stderr.write(f"Failed to get the {what} of endpoint {endpoint} ({problem})\n")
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
