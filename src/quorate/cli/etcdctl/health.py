"""`endpoint health`. Probes run it every few seconds, so like `get` it avoids slow imports, such as protobuf."""

import time
lazy from threading import Thread

from quorate import errors
from quorate.base.gotext import format_duration
from quorate.cli.etcdctl.connect import LoginError, log_in, new_session
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.printers import ALARMS
from quorate.cli.etcdctl.session import CallError, Session
from quorate.cli.framework.program import ERROR, ExitError
from quorate.client import kv_codec


class Health:
    """The result for one endpoint. The attributes are the fields of the JSON output, in order."""

    def __init__(self, endpoint: str, health: bool, took: str, error: str) -> None:
        self.endpoint = endpoint
        self.health = health
        self.took = took
        self.error = error


def _health_of(context: Context, session: Session) -> Health:
    endpoint, limit_s = session.endpoints[0], context.command_timeout_s
    try:
        log_in(context, session)
    except LoginError as failed:
        return Health(endpoint, False, "", failed.text)
    started_ns = time.monotonic_ns()
    error = ""
    try:
        session.call(kv_codec.RANGE, kv_codec.Request(kv_codec.RANGE_FIELDS, key=b"health"), limit_s)
    except CallError as failed:
        if failed.text != errors.PERMISSION_DENIED_ERROR.text:
            error = failed.text
    took = format_duration(time.monotonic_ns() - started_ns)
    if not error:
        try:
            alarms = session.call(kv_codec.ALARM_LIST, kv_codec.Request(()), limit_s).alarms
            if alarms:
                error = "Active Alarm(s): " + "".join([f"{ALARMS.get(each.alarm, 'UNKNOWN')} " for each in alarms])
        except CallError:
            error = "Unable to fetch the alarm list"
    return Health(endpoint, not error, took, error)


def health(context: Context) -> None:
    """Read a key through all endpoints concurrently, and print the results in the order of their arrival."""
    found: list[Health] = []

    def ask(session: Session) -> None:
        try:
            found.append(_health_of(context, session))
        finally:
            session.close()

    sessions = [new_session(context, [endpoint], "client") for endpoint in context.selected_endpoints()]
    if len(sessions) == 1:
        ask(sessions[0])
    else:
        threads = [Thread(target=ask, args=(session,)) for session in sessions]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    context.printer.show("endpoint-health", found)
    if any(each.error for each in found):
        raise ExitError(ERROR, "unhealthy cluster")
