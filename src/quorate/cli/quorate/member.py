"""`quorate member add`, `replace` and `remove`: show the plan, ask, and report the steps.

The settings of the new member go to stdout, so that they can be piped or appended to a file. All other text goes to
stderr. With `-w json`, stdout has one JSON object per line for each event instead.
"""

import json
import re
import shutil
import sys
import textwrap
import time

from quorate.base.throttle import Throttle
from quorate.base.units import SECOND
from quorate.base.urls import UrlError, check_advertised, unique_urls
from quorate.cli.framework.confirm import confirm
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import clean, columns
from quorate.cli.quorate.shared.hints import command_line
from quorate.cli.quorate.shared.repair import in_session
from quorate.cli.shared.access import access_of, simple_or_json
from quorate.cli.shared.context import Context
from quorate.ops.repair.remove import Removal, members_named, plan_removal
from quorate.ops.repair.replace import Replacement, prepare
from quorate.ops.repair.replace_plan import Plan, Request, RunningError, TakenError
from quorate.ops.repair.session import Session
from quorate.ops.repair.view import Node, View, labels

CHANGED_NS, REPEAT_NS = 2 * SECOND, 30 * SECOND  # the least time between progress lines that differ, and that are equal
MAX_WIDTH = 100


def run_add(context: Context) -> None:
    """Add a member."""
    _add_or_replace(context, "add")


def run_replace(context: Context) -> None:
    """Replace a member, or add it if there is none with its name."""
    _add_or_replace(context, "replace")


def _add_or_replace(context: Context, verb: str) -> None:
    output = _Output(context, simple_or_json(context), has_old_data=verb == "replace")
    request = _request_of(context, verb)
    access = access_of(context)

    async def look(session: Session) -> tuple[View, Plan]:
        try:
            return await prepare(session, request)
        except RunningError as error:
            raise ExitError(ERROR, f"{clean(str(error))}. {_by_id(context, request, error.node)}") from None
        except TakenError as error:
            raise ExitError(ERROR, f"{clean(str(error))}.\n{_instead_of_add(context, request, error.node)}") from None

    view, plan = in_session(access, look)
    if plan.is_done and plan.present:
        role = "voter" if plan.present.is_voter else "learner"
        output.step("unchanged", plan.present, f"{plan.name} is a healthy {role}. Nothing was changed.")
        if not request.only_adds and not request.name:
            _say(_by_id(context, request, plan.present))
        return
    output.plan(view, _steps(view, plan, request), plan.warnings, name=plan.name, peer_urls=plan.urls)
    if not _is_confirmed(context):
        return
    # The user's endpoint may be the member that is about to be removed.
    staying = [each.endpoint for each in view.voters() if each.healthy and each is not plan.remove]
    endpoints = [] if set(staying) & set(access.endpoints) else staying
    resume = _command(context, verb, request.target if request.name else plan.name, plan.urls, endpoints)
    _say(f"If this command is interrupted, continue with:\n  {resume}\n")

    async def change(session: Session) -> None:
        replacement = Replacement(session, request, plan, output)
        node = await replacement.register()
        if context.on("no-wait") and not node.is_running:
            _say(f"When {plan.name} is running, finish with:\n  {resume}")
        else:
            await replacement.finish(node.id, context.seconds("timeout"))

    try:
        in_session(access, change)
    except ExitError as error:
        causes = "".join(f"\n{clean(each)}" for each in plan.warnings if request.only_adds)
        raise ExitError(error.status, f"{error.text}{causes}\nTo continue, run:\n  {resume}") from None


def run_remove(context: Context) -> None:
    """Remove members."""
    output = _Output(context, simple_or_json(context))
    names = list(dict.fromkeys(context.args))
    if not names or not all(re.fullmatch(r"[^,]+", name) and "://" not in name for name in names):
        raise bad_args("member remove needs the names or IDs of the members, as separate arguments")
    access = access_of(context)

    async def look(session: Session) -> tuple[View, list[Node]]:
        view = await session.view()
        return view, plan_removal(view, names)

    view, leaving = in_session(access, look)
    for name in names:
        if not members_named(view, name):
            output.step("unchanged", None, f"{name} is not a member. The members are {labels(view.nodes)}.")
    if not leaving:
        return
    two = sum(each not in leaving for each in view.voters()) == 2
    warnings = ["Two voters will remain, and they tolerate no failure."] if two else []
    output.plan(view, [step for each in leaving for step in _removal_steps(view, each)], warnings, names=names)
    if _is_confirmed(context):
        in_session(access, lambda session: Removal(session, output).run(names, leaving))


def _is_confirmed(context: Context) -> bool:
    if context.on("dry-run"):
        _say("Dry run: nothing was changed.")
        return False
    if not context.on("yes"):
        confirm("Continue?")
    return True


def _request_of(context: Context, verb: str) -> Request:
    argument = "the new member's name" if verb == "add" else "the member's name or ID"
    wrong = f"member {verb} needs exactly one argument, {argument}; give URLs with --peer-urls"
    (target,) = context.expect(1, wrong)
    if not target or "://" in target:
        raise bad_args(wrong)
    if context.seconds("timeout") < 0:
        raise bad_args("--timeout must not be negative")
    try:
        urls = unique_urls(context.strings("peer-urls"))
        check_advertised(urls)
    except UrlError as error:
        raise bad_args(f"invalid --peer-urls: {clean(str(error))}") from None
    if "peer-urls" in context.changed and not urls:
        raise bad_args("--peer-urls is empty")
    if verb == "add" and not urls:
        raise bad_args("member add needs --peer-urls, such as --peer-urls=https://192.0.2.14:2380")
    for url in urls:
        if not url.is_unix and not 0 < int(url.host_port()[1] or 0) < 65536:
            raise bad_args(f"invalid --peer-urls: the port of {clean(url.text)} must be between 1 and 65535")
    name = context.text("name") if verb == "replace" else ""
    if "name" in context.changed and not name:
        raise bad_args("--name is empty")
    peer_urls = tuple([url.text for url in urls])
    return Request(target, peer_urls, context.on("learner"), verb == "add", "" if name == target else name)


def _command(context: Context, verb: str, target: str, urls: tuple[str, ...], endpoints: list[str]) -> str:
    flags: list[tuple[str, str | None]] = [("name", context.text("name"))] if "name" in context.changed else []
    flags += [("peer-urls", ",".join(urls))] if urls else []
    flags += [("learner", None)] if context.on("learner") else []
    return command_line(context, ["member", verb, target], flags, endpoints)


def _by_id(context: Context, request: Request, node: Node) -> str:
    command = _command(context, "replace", f"{node.id:x}", request.urls, [])
    return f"To replace it anyway, stop it first, or give its ID:\n  {command}"


def _instead_of_add(context: Context, request: Request, node: Node) -> str:
    command = _command(context, "replace", request.target, request.urls, [])
    other = "To add another member, give it its own name and peer URL."
    return f"{other if node.is_running else 'If its data is intact, start it.'} To replace it, run:\n  {command}"


def _removal_steps(view: View, old: Node) -> list[str]:
    steps = [f"Move leadership away from {old.label}."] if old.id == view.leader_id else []
    effect = " It is running, and will stop serving." if old.is_running else ""
    return [*steps, f"Remove {old.label} (ID {old.id:x}). It can never rejoin with its data.{effect}"]


def _steps(view: View, plan: Plan, request: Request) -> list[str]:
    steps = _removal_steps(view, plan.remove) if plan.remove else []
    if plan.present is None:
        steps.append(f"Add {plan.name} at {','.join(plan.urls)} as a learner, which does not count for quorum.")
    if plan.present is None or not plan.present.is_running:
        steps.append(f"Wait until you start {plan.name} with an empty data directory.")
    last = "Wait until {} has caught up." if request.stays_learner else "Promote {} to a voter when it has caught up."
    return [*steps, last.format(plan.name)]


def _state(view: View, node: Node) -> list[str]:
    role = "leader" if node.id == view.leader_id else "voter" if node.is_voter else "learner"
    state = (
        "healthy" if node.healthy else "not healthy" if node.is_running else "down" if node.endpoint else "unstarted"
    )
    return [clean(node.member.name or "-"), f"{node.id:x}", clean(",".join(node.urls)), role, state]


def _say(text: str) -> None:
    sys.stderr.write(text + "\n")
    sys.stderr.flush()


def _wrap(text: str, indent: str = "") -> str:
    width = min(shutil.get_terminal_size().columns, MAX_WIDTH)
    return textwrap.fill(clean(text), width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)


def _quoted(value: str) -> str:
    """Quote a value so that both a shell and systemd's EnvironmentFile read it literally."""
    return '"' + re.sub(r'([\\"$`])', r"\\\1", clean(value)) + '"'


class _Output:
    """Prints the events of an addition, a replacement or a removal."""

    def __init__(self, context: Context, wants_json: bool, *, has_old_data: bool = False) -> None:
        self._context = context
        self._has_old_data = has_old_data
        self._wants_json = wants_json
        self._progress = Throttle(REPEAT_NS, CHANGED_NS)

    def _event(self, event: str, **fields: object) -> None:
        if self._wants_json:
            self._context.print(json.dumps({"event": event, **fields}) + "\n")

    def plan(self, view: View, steps: list[str], warnings: list[str], **fields: object) -> None:
        rows = [["NAME", "ID", "PEER URLS", "ROLE", "STATE"], *[_state(view, each) for each in view.nodes]]
        _say(columns(rows, "<<<<<"))
        _say("\n".join(["Plan:", *[_wrap(f"  {n}. {step}", " " * 5) for n, step in enumerate(steps, 1)], ""]))
        for warning in warnings:
            _say(_wrap(f"Warning: {warning}") + "\n")
        self._event("plan", **fields, steps=steps, warnings=warnings)

    def step(self, event: str, node: Node | None, text: str) -> None:
        _say(clean(text))
        self._event(event, id=f"{node.id:x}" if node else None, message=text)

    def waiting(self, text: str) -> None:
        if self._progress.allows(time.monotonic_ns(), text):
            _say(clean(text))

    def settings(self, node: Node, settings: dict[str, str]) -> None:
        text = f"Now start {settings['ETCD_NAME']} with these settings. Its data directory must be empty"
        old = ": stop the old process, and move the old data away, including that in --wal-dir"
        text += f"{old}." if self._has_old_data else "."
        _say(f"\n{_wrap(text)}\n")
        self._event("settings", id=f"{node.id:x}", settings=settings)
        if not self._wants_json:
            self._context.print("".join([f"{name}={_quoted(value)}\n" for name, value in settings.items()]))
        _say("")
