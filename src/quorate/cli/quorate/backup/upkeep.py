"""`quorate backup verify`, `prune` and `keygen`."""

from __future__ import annotations

import json
import os
import sys
from dataclasses import asdict
from typing import Any

from quorate.base.fsync import sync_dir
from quorate.base.units import human_bytes
from quorate.cli.etcdctl.access import simple_or_json
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import ERROR, ExitError
from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.backup.common import explained, opened, plural, url_of
from quorate.ops.backup import retention
from quorate.ops.backup.catalog import EXPIRED, GAP_REASONS, load_histories
from quorate.ops.backup.codec import generate_key
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.objects import show_time
from quorate.ops.backup.policy import parse_policy
from quorate.ops.backup.verify import Verdict
from quorate.ops.backup.verify import verify as verify_archive


def verify(context: Context) -> None:
    """Check an archive, and exit with status 1 if it has a problem."""
    url, wants_json = url_of(context), simple_or_json(context)
    with opened(context, url) as archive:
        verdicts = verify_archive(archive)
    problems = [problem for verdict in verdicts for problem in verdict.problems]
    if wants_json:
        context.print(json.dumps({"ok": not problems, "histories": [_verdict_json(each) for each in verdicts]}) + "\n")
    else:
        context.print("".join(map(_verdict_text, verdicts)) + ("" if problems else "OK: the archive restores.\n"))
    if problems:
        more = f" (and {plural(len(problems) - 1, 'more problem')})" if len(problems) > 1 else ""
        raise ExitError(ERROR, clean(f"verification failed: {problems[0]}{more}"))


def _verdict_json(verdict: Verdict) -> dict[str, Any]:
    return {
        "name": verdict.history.name,
        "objects": verdict.objects,
        "size_bytes": verdict.size,
        "problems": verdict.problems,
        "warnings": verdict.restored.warnings if verdict.restored else [],
        "restored_revision": verdict.restored.revision if verdict.restored else None,
        "windows": [{"first_revision": each.first, "last_revision": each.last} for each in verdict.history.windows()],
    }


def _verdict_text(verdict: Verdict) -> str:
    windows = verdict.history.windows()
    lines = [f"Read {plural(verdict.objects, 'object')} ({human_bytes(verdict.size)})."]
    lines += [f"FAILED: {problem}" for problem in verdict.problems]
    if restored := verdict.restored:
        content = f"{plural(restored.keys, 'key')}, {plural(restored.leases, 'lease')}"
        lines.append(f"Restored the newest state: revision {restored.revision}, {content}.")
        lines += [f"Warning: {text}." for text in restored.warnings]
    for gap in verdict.history.gaps(windows):
        if gap.reason != EXPIRED:
            lines.append(f"Gap: revisions {gap.first} to {gap.last} cannot be restored: {GAP_REASONS[gap.reason]}.")
    if windows:
        last = windows[-1]
        lines.append(
            f"Newest restorable window: revisions {last.first} to {last.last}, until {show_time(last.end_us)}."
        )
    return f"History {verdict.history.name}\n" + "".join(f"  {clean(line)}\n" for line in lines)


def prune(context: Context) -> None:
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


def keygen(context: Context) -> None:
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
