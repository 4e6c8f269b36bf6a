"""`quorate maintain`: run one round, and print what it did. Warnings and problems go to stderr."""

import json
import sys
from dataclasses import asdict

from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.shared.repair import in_session
from quorate.cli.shared.access import access_of, simple_or_json
from quorate.cli.shared.context import Context
from quorate.ops.repair.maintain import PROBLEM, STARTED, WARNING, Event, Options, Round
from quorate.ops.repair.session import Session
from quorate.ops.repair.view import View


def run(context: Context) -> None:
    """Maintain the cluster. The exit status is 1 if a problem remains, and 2 if the cluster is unavailable."""
    context.expect(0, "maintain accepts no arguments; use --endpoints URL")
    wants_json = simple_or_json(context)
    options, access = _options_of(context), access_of(context)
    events: list[Event] = []

    def report(event: Event) -> None:
        if event.outcome != STARTED:
            events.append(event)
        if wants_json:
            return
        if event.outcome in (WARNING, PROBLEM):
            sys.stderr.write(clean(event.message) + "\n")
        elif not context.on("quiet") and (event.outcome != STARTED or sys.stdout.isatty()):
            context.print(clean(event.message) + "\n")

    async def work(session: Session) -> View:
        maintenance = Round(session, options, report)
        await maintenance.run()
        return maintenance.view

    view, failure = View(), None
    try:
        view = in_session(access, work)
    except ExitError as error:
        failure = error
    if failure is None and any(each.outcome == PROBLEM for each in events):
        failure = ExitError(ERROR)
    if wants_json:
        context.print(json.dumps(_as_json(view, events, options, failure)) + "\n")
    if failure is not None:
        raise failure


def _options_of(context: Context) -> Options:
    keep_s = context.seconds("keep") if "keep" in context.changed else None
    revisions = context.number("keep-revisions") if "keep-revisions" in context.changed else None
    for name, value in (("keep", keep_s), ("keep-revisions", revisions)):
        if value is not None and value < 0:
            raise bad_args(f"--{name} must not be negative")
        if value is not None and context.on("no-compact"):
            raise bad_args(f"--{name} and --no-compact cannot be combined")
    if context.seconds("step-timeout") <= 0:
        raise bad_args("--step-timeout must be positive")
    compacts = not context.on("no-compact")
    return Options(keep_s, revisions, compacts, context.seconds("step-timeout"), context.on("dry-run"))


def _as_json(view: View, events: list[Event], options: Options, failure: ExitError | None) -> dict[str, object]:
    members = [
        {
            "name": each.member.name,
            "id": f"{each.id:x}",
            "healthy": each.healthy,
            "size_bytes": each.size,
            "in_use_bytes": each.in_use,
            "quota_bytes": each.quota,
        }
        for each in view.nodes
    ]
    fields = {"ok": failure is None, "dry_run": options.dry_run, "events": [*map(asdict, events)], "members": members}
    return fields | ({"error": failure.text} if failure and failure.text else {})
