"""The `alarm`, `defrag` and `downgrade` commands."""

import sys

from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.endpoint import ask_each
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.client import methods
from quorate.proto import rpc_pb2 as pb
lazy from quorate.cli.etcdctl.offline import defrag as defrag_offline


def alarm_list(context: Context) -> None:
    context.expect(0, "alarm list command accepts no arguments")
    context.answer("alarm", methods.ALARM_LIST, pb.AlarmRequest())


def alarm_disarm(context: Context) -> None:
    """Disarm all alarms, one at a time."""
    context.expect(0, "alarm disarm command accepts no arguments")
    removed = pb.AlarmResponse()
    for each in context.call(methods.ALARM_LIST, pb.AlarmRequest()).alarms:
        request = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=each.memberID, alarm=each.alarm)
        removed.alarms.extend(context.call(methods.ALARM, request).alarms)
    context.printer.show("alarm", removed)


def defrag(context: Context) -> None:
    """Defragment the endpoints one at a time, or with --data-dir the data directory of a stopped member."""
    if context.text("data-dir"):
        defrag_offline(context)
        return
    failures = 0
    endpoints = context.selected_endpoints()
    for endpoint, _, error, took in ask_each(context, endpoints, methods.DEFRAGMENT, pb.DefragmentRequest()):
        if error is None:
            context.print(f"Finished defragmenting etcd member[{endpoint}]. took {took}\n")
        else:
            sys.stderr.write(f"Failed to defragment etcd member[{endpoint}]. took {took}. ({error.text})\n")
            failures += 1
    if failures:
        raise ExitError(ERROR)


def _target(context: Context) -> str:
    if not context.args:
        raise bad_args("TARGET_VERSION not provided")
    if len(context.args) > 1:
        raise bad_args("too many arguments")
    if not context.args[0]:
        raise bad_args("target version not provided")
    return context.args[0]


def downgrade(context: Context) -> None:
    """Validate, enable or cancel a downgrade, depending on the subcommand."""
    kind = context.path[-1].name
    version = "" if kind == "cancel" else _target(context)
    request = pb.DowngradeRequest(action=kind.upper(), version=version)
    context.answer(f"downgrade-{kind}", methods.DOWNGRADE, request)
