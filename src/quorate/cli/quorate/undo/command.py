"""`quorate undo`: make a plan, ask, and write it. `text` formats the output."""

from __future__ import annotations

import asyncio
import json
import math
import re
import signal
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from typing import Final

from quorate import errors
from quorate.base.gotext import encode
from quorate.cli.etcdctl.access import access_of, simple_or_json
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.confirm import confirm
from quorate.cli.framework.process import STOP_SIGNALS
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.shared.archive import ProgressLine, explained, opened, source_of, target_of, warn
from quorate.cli.quorate.shared.hints import plural, undo_command
from quorate.cli.quorate.shared.interrupt import cancel_on_stop_signals
from quorate.cli.quorate.undo.text import as_json, plan_text, result_text
from quorate.client.errors import DeadlineError, EtcdError
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.objects import now_us, show_time
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.target import Target
from quorate.ops.backup.undo.apply import Applier
from quorate.ops.backup.undo.plan import Plan
from quorate.ops.backup.undo.scope import Progress, Scope
from quorate.ops.backup.undo.source import Origin, Source
from quorate.ops.keys.writer import RECREATE
from quorate.ops.probe.access import Access

_NAMESPACE: Final = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?")
_OWNERS_WARNING: Final = (
    "restart kube-controller-manager between the deletion and this undo. Its garbage collector remembers deleted "
    "owners, and may otherwise delete the objects that have one again"
)


def run(context: Context) -> None:
    """Put keys back as they were."""
    context.expect(0, "undo accepts no arguments; use --prefix PREFIX, and --from URL for an archive")
    scope, target, wants_json = _scope_of(context), _target_of(context), simple_or_json(context)
    _check_flags(context)
    if target.before_delete and scope.is_namespace(target.before_delete):
        raise bad_args(
            "Kubernetes deletes a namespace's own key last, so --before-delete would bring back an empty namespace; "
            "`quorate history KEY` shows when the deletion began; give the revision before that with --revision"
        )
    access, scratch = access_of(context), Scratch(context.text("work-dir"))
    with closing(Plan(scope, scratch, math.ceil(context.seconds("lease-ttl")))) as plan:
        url = source_of(context)
        with explained(), opened(context, url) if url else nullcontext() as archive, _requests(access) as progress:
            origin = asyncio.run(_plan(access, plan, target, archive, scratch, progress))
        if scope.namespaces and plan.actions[RECREATE].count:
            origin.warnings.append(_OWNERS_WARNING)
        if not wants_json:
            context.print(plan_text(plan, origin))
        for text in origin.warnings:
            warn(text)
        if context.on("dry-run") or not plan.count:
            if wants_json:
                context.print(json.dumps(as_json(plan, origin, None, "")) + "\n")
            elif plan.count:
                context.print("Dry run: nothing was changed.\n")
            return
        if not context.on("yes"):
            confirm((plan_text(plan, origin) if wants_json else "") + f"Change {plural(plan.count, 'key')}?")
        _apply(context, access, plan, origin, wants_json)


def _scope_of(context: Context) -> Scope:
    prefixes, namespaces = context.strings("prefix"), context.strings("namespace")
    if "" in prefixes:
        raise bad_args("--prefix is empty; to undo the whole keyspace, use --all-keys")
    if bool(prefixes or namespaces) == context.on("all-keys"):
        raise bad_args("undo needs either --prefix PREFIX or --namespace NAME, or else --all-keys")
    if invalid := [name for name in namespaces if not _NAMESPACE.fullmatch(name)]:
        raise bad_args(f"invalid --namespace {invalid[0]!r}: expected the name of a Kubernetes namespace")
    if context.on("all-keys"):
        return Scope((b"",))
    root = f"/{context.text('etcd-prefix').strip('/')}".rstrip("/") + "/"
    return Scope(tuple(map(encode, prefixes)), tuple(map(encode, namespaces)), encode(root))


def _target_of(context: Context) -> Target:
    target = target_of(context)
    if target.time_us is None and not target.revision and not target.before_delete:
        raise bad_args(
            "undo needs --revision N or --to TIME, or else --before-delete KEY; "
            "`quorate history --prefix` lists the revisions"
        )
    if target.time_us is not None and target.time_us > now_us():
        raise bad_args(f"invalid --to: {show_time(target.time_us)} is in the future")
    return target


def _check_flags(context: Context) -> None:
    if "etcd-prefix" in context.changed and "namespace" not in context.changed:
        raise bad_args("--etcd-prefix applies only together with --namespace")
    if "lease-ttl" in context.changed and context.seconds("lease-ttl") < 1:
        raise bad_args("--lease-ttl must be at least 1s")


@contextmanager
def _requests(access: Access) -> Iterator[Progress]:
    """Show progress, and turn the errors of requests into ExitError."""
    line = ProgressLine()
    try:
        yield line.show
    except EtcdError as error:
        text = error.text
        if isinstance(error, DeadlineError):
            text += f" (endpoints: {','.join(access.endpoints)})"
        elif error.code == errors.PERMISSION_DENIED:
            text += "; undo needs a user who may read and write all selected keys, and the keys that share their leases"
        elif text == errors.NO_SPACE.text:  # not etcd's text, whose usual hint is to compact
            text = (
                "the database is full (NOSPACE alarm). Raise --quota-backend-bytes, or defragment, then run `etcdctl "
                "alarm disarm` and this command again. Compacting would delete the history that undo reads"
            )
        raise ExitError(ERROR, clean(text)) from None
    finally:
        line.clear()


async def _plan(
    access: Access, plan: Plan, target: Target, archive: Archive | None, scratch: Scratch, progress: Progress
) -> Origin:
    progress = archive.progress if archive else progress
    async with access.client() as client:
        source = Source(client, plan.scope, target, archive)
        with closing(await source.read(scratch, progress)) as earlier:
            await plan.fill(client, earlier, progress)
    return source.origin


def _apply(context: Context, access: Access, plan: Plan, origin: Origin, wants_json: bool) -> None:
    """Write the plan, and report what was written even after an error or a signal."""
    applier = Applier(plan)
    failure: ExitError | None = None
    try:
        with explained(), _requests(access) as progress:
            asyncio.run(_write(access, applier, progress))
    except ExitError as error:
        failure = error
    skipped = sum(keys.count for keys in applier.skipped.values())
    if skipped and failure is None:
        failure = ExitError(ERROR, f"skipped {plural(skipped, 'key')}; run the command again for a new plan")
    revert = _revert_command(context, origin, applier.revision_before) if applier.has_written else ""
    if wants_json:
        fields = as_json(plan, origin, applier, revert) | ({"error": failure.text} if failure else {})
        context.print(json.dumps(fields) + "\n")
    else:
        context.print(result_text(applier, revert))
    if failure is not None:
        raise failure


async def _write(access: Access, applier: Applier, progress: Progress) -> None:
    received: list[int] = []
    cancel_on_stop_signals(received)
    try:
        async with access.client() as client:
            await applier.prepare(client)
            # Printed first, so that the revision to return to is known even after SIGKILL.
            sys.stderr.write(f"Starting at revision {applier.revision_before}.\n")
            await applier.run(client, progress)
    except asyncio.CancelledError:
        raise ExitError(128 + received[0], "interrupted; run the same command again to finish") from None
    finally:
        for number in STOP_SIGNALS:  # a second signal must not suppress the report
            asyncio.get_running_loop().remove_signal_handler(number)
            signal.signal(number, signal.SIG_IGN)


def _revert_command(context: Context, origin: Origin, revision: int) -> str:
    flags: list[tuple[str, str | None]] = [("all-keys", None)] if context.on("all-keys") else []
    flags += [(name, value) for name in ("prefix", "namespace") for value in context.strings(name)]
    flags.append(("revision", str(revision)))
    repeated = ("etcd-prefix",) if origin.foreign else ("etcd-prefix", "from", "identity")
    return undo_command(
        context, [*flags, *[(name, context.text(name)) for name in repeated if name in context.changed]]
    )
