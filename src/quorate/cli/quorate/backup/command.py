"""The subcommands of `quorate backup`."""

import json
import os
import sys
from dataclasses import asdict

from quorate.base.fsync import sync_dir
from quorate.cli.framework.confirm import confirm
from quorate.cli.framework.program import ERROR, ExitError
from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.backup.text import history_text, pruned_text, verdict_json, verdict_text
from quorate.cli.quorate.shared.archive import explained, opened, url_of
from quorate.cli.quorate.shared.hints import plural
from quorate.cli.shared.access import simple_or_json
from quorate.cli.shared.context import Context
from quorate.ops.backup import retention
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import ArchiveHistory, acknowledge, history_names, load_histories
from quorate.ops.backup.codec import generate_key
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.policy import changed_policy, is_shorter, parse_policy
from quorate.ops.backup.succession import latest
from quorate.ops.backup.summary import summarize
from quorate.ops.backup.target import Target, choose_history
from quorate.ops.backup.verify import verify
lazy from quorate.cli.quorate.backup import agent


def run_agent(context: Context) -> None:
    """Back up until a signal arrives."""
    if _can_ask(context):
        with opened(context, url_of(context)) as archive:
            if history_names(archive.store):
                _confirm_policy(archive, [latest(load_histories(archive.store))], context.text("keep"))
    agent.run(context)


def run_list(context: Context) -> None:
    """Show what an archive holds."""
    url, wants_json = url_of(context), simple_or_json(context)
    with opened(context, url) as archive:
        summary = summarize(archive.store, archive.progress)
    texts = [history_text(each, len(summary["histories"]) > 1) for each in summary["histories"]]
    context.print(json.dumps(summary) + "\n" if wants_json else "\n".join(texts))


def run_verify(context: Context) -> None:
    """Check an archive, and exit with status 1 if it has a problem."""
    url, wants_json = url_of(context), simple_or_json(context)
    with opened(context, url) as archive:
        verdicts = verify(archive, context.text("history"))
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
        if "keep" in context.changed:
            parse_policy(context.text("keep"))
        histories = load_histories(archive.store)
        recorded, changes = latest(histories).head.keep, context.text("keep")
        if not (recorded or changes):
            raise ArchiveError("the archive does not record a retention policy; pass one with --keep")
        keep = changed_policy(recorded, changes)
        now = retention.archive_time(histories)
        if not dry_run and _can_ask(context):
            _confirm_policy(archive, histories, changes)
        policy = parse_policy(keep)
        results = [retention.prune(archive, each, policy, now, dry_run) for each in histories if not each.mixture]
    if wants_json:
        listed = [{**asdict(each), "base": each.base.name if each.base else None} for each in results]
        context.print(json.dumps({"keep": keep, "dry_run": dry_run, "histories": listed}) + "\n")
    else:
        context.print(f"Retention policy: {clean(keep)}\n" + "".join(pruned_text(each, dry_run) for each in results))
    with explained():
        for history in histories:
            if history.finding:
                retention.refuse_mixed(history)


def run_acknowledge(context: Context) -> None:
    """End the findings that last until a person has dealt with them."""
    url, wants_json, dry_run = url_of(context), simple_or_json(context), context.on("dry-run")
    with opened(context, url) as archive:
        histories = load_histories(archive.store)
        if name := context.text("history"):
            histories = [choose_history(histories, Target(history=name))]
        found = {each.name: acknowledge(each, dry_run) for each in histories}
    split = next((each for each in histories if each.is_split and each.finding and not each.is_lineage), None)
    if wants_json:
        listed = [{"name": name, "findings": texts} for name, texts in found.items()]
        context.print(json.dumps({"dry_run": dry_run, "histories": listed}) + "\n")
    else:
        verb = "would acknowledge" if dry_run else "acknowledged"
        lines = [f"History {name}: {verb} that {clean(text)}.\n" for name, texts in found.items() for text in texts]
        context.print("".join(lines) or ("" if split else "Nothing to acknowledge.\n"))
    if split:
        raise ExitError(ERROR, clean(f"{split.mixture}; {split.choice_advice}"))


def _can_ask(context: Context) -> bool:
    """Return whether a person typed --keep. A script, or a job in the background, must not wait for an answer."""
    if not context.text("keep") or context.on("yes") or not (sys.stdin.isatty() and sys.stderr.isatty()):
        return False
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:  # not the controlling terminal, so there is no job control
        return True


def _confirm_policy(archive: Archive, histories: list[ArchiveHistory], changes: str) -> None:
    """Ask before a policy that is shorter than the recorded one deletes something."""
    parse_policy(changes)
    recorded = latest(histories).head.keep
    policy = parse_policy(keep := changed_policy(recorded, changes))
    if recorded and not is_shorter(policy, parse_policy(recorded)):
        return
    now = retention.archive_time(histories)
    plans = [retention.prune(archive, each, policy, now, dry_run=True) for each in histories if not each.mixture]
    if text := "".join(pruned_text(each, dry_run=True) for each in plans if each.size):
        sys.stderr.write(
            f"--keep changes the policy from {clean(recorded or 'an unknown one')} to {clean(keep)}.\n{text}"
        )
        confirm("Delete these backups?")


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
