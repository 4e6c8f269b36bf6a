"""The subcommands of `quorate backup`."""

from __future__ import annotations

import json
import os
import sys
from dataclasses import asdict

from quorate.base.fsync import sync_dir
from quorate.base.units import human_bytes
from quorate.cli.etcdctl.access import simple_or_json
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import ERROR, ExitError
from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.backup.text import history_text, verdict_json, verdict_text
from quorate.cli.quorate.shared.archive import explained, opened, url_of
from quorate.cli.quorate.shared.hints import plural
from quorate.ops.backup import retention
from quorate.ops.backup.catalog import load_histories
from quorate.ops.backup.codec import generate_key
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.objects import show_time
from quorate.ops.backup.policy import parse_policy
from quorate.ops.backup.summary import summarize
from quorate.ops.backup.verify import verify


def run_agent(context: Context) -> None:
    """Back up until a signal arrives."""
    from quorate.cli.quorate.backup import agent  # the other subcommands do not need its many imports

    agent.run(context)


def run_list(context: Context) -> None:
    """Show what an archive holds."""
    url, wants_json = url_of(context), simple_or_json(context)
    with opened(context, url) as archive:
        summary = summarize(archive.store)
    context.print(json.dumps(summary) + "\n" if wants_json else "\n".join(map(history_text, summary["histories"])))


def run_verify(context: Context) -> None:
    """Check an archive, and exit with status 1 if it has a problem."""
    url, wants_json = url_of(context), simple_or_json(context)
    with opened(context, url) as archive:
        verdicts = verify(archive)
    problems = [problem for verdict in verdicts for problem in verdict.problems]
    if wants_json:
        context.print(json.dumps({"ok": not problems, "histories": [verdict_json(each) for each in verdicts]}) + "\n")
    else:
        context.print("".join(map(verdict_text, verdicts)) + ("" if problems else "OK: the archive restores.\n"))
    if problems:
        more = f" (and {plural(len(problems) - 1, 'more problem')})" if len(problems) > 1 else ""
        raise ExitError(ERROR, clean(f"verification failed: {problems[0]}{more}"))


def run_prune(context: Context) -> None:
    """Apply a retention policy."""
    url, wants_json, dry_run = url_of(context), simple_or_json(context), context.on("dry-run")
    with opened(context, url) as archive:
        given = parse_policy(context.text("keep")) if "keep" in context.changed else None
        histories = load_histories(archive.store, lambda _: False)
        keep = context.text("keep") or next((each.head.keep for each in reversed(histories) if each.head.keep), "")
        if not keep:
            raise ArchiveError("the archive does not record a retention policy; pass one with --keep")
        results = [retention.prune(archive, each.name, given or parse_policy(keep), dry_run) for each in histories]
    if wants_json:
        listed = [{**asdict(each), "base": each.base.name if each.base else None} for each in results]
        context.print(json.dumps({"keep": keep, "dry_run": dry_run, "histories": listed}) + "\n")
        return
    context.print(f"Retention policy: {clean(keep)}\n")
    for each in results:
        objects = f"{plural(each.snapshots, 'snapshot')} and {plural(each.segments, 'change segment')}"
        what = f"{'would delete' if dry_run else 'deleted'} {objects} ({human_bytes(each.size)})"
        kept = f"; kept all from revision {each.base.revision} ({show_time(each.base.time_us)})" if each.base else ""
        context.print(f"History {each.history}: {what + kept if each.size else 'nothing to delete'}\n")


def run_keygen(context: Context) -> None:
    """Create a secret key file, and print the public key."""
    (path,) = context.expect(1, "backup keygen needs exactly one argument, the file to create")
    wants_json = simple_or_json(context)
    with explained():
        secret, public = generate_key()
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(f"# public key: {public}\n{secret}\n")
            file.flush()
            os.fsync(file.fileno())
        sync_dir(os.path.dirname(os.path.abspath(path)))
    sys.stderr.write(f"Wrote the secret key to {clean(path)}. Keep it away from the cluster. The public key is:\n")
    context.print(f"{json.dumps({'recipient': public}) if wants_json else public}\n")
