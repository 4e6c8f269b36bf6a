"""`endpoint status` and `endpoint hashkv`."""

import sys
import time
from collections.abc import Iterator
from contextlib import closing
from typing import Any, NamedTuple

from quorate.base.gotext import format_duration
from quorate.cli.etcdctl.connect import LoginError, log_in, new_session
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.session import CallError
from quorate.cli.framework.program import ERROR, ExitError
from quorate.client import methods
from quorate.client.method import Message, Method
from quorate.proto import rpc_pb2 as pb


class Reply(NamedTuple):
    """One endpoint's response to a call, or the error of its login or of the call."""

    endpoint: str
    response: Any
    error: ExitError | None
    took: str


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


def _each(context: Context, what: str, method: Method[Any], request: Message) -> tuple[list[Any], str]:
    found = []
    problem = ""
    for endpoint, response, error, _ in ask_each(context, context.selected_endpoints(), method, request):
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
