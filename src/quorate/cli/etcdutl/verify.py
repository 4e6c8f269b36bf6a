"""`etcdutl verify`: check a data directory or a snapshot file for corruption. Upstream has no such command.

Exit codes: 0 no problems; 1 the check could not run; 2 problems were found.
"""

import os
import sys
from dataclasses import asdict

from quorate.base.gotext import to_json
from quorate.cli.etcdutl.context import Context
from quorate.cli.etcdutl.printer import check_format
from quorate.cli.framework.program import BAD_FEATURE, ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import GREEN, RED, YELLOW, paint
from quorate.ops.offline.files import Paths, require_file
from quorate.ops.offline.findings import VerifyReport
lazy from quorate.ops.offline.verify import verify_directory, verify_file

EXIT_CORRUPT = 2
_COLOURS = {"bad": RED, "note": YELLOW, "fine": GREEN}


def verify(context: Context) -> None:
    """Run the check, and print each finding with its location and advice."""
    data_dir, form = context.text("data-dir"), context.text("write-out")
    if len(context.args) > 1 or bool(context.args) == bool(data_dir):
        raise bad_args("verify requires one argument, a snapshot file, or --data-dir")
    if context.args and os.path.isdir(context.args[0]):
        raise ExitError(ERROR, f"{context.args[0]} is a directory; to check a data directory, use --data-dir")
    check_format(form)
    if form not in ("simple", "json"):
        raise ExitError(BAD_FEATURE, f"{form} not supported as output format")
    if data_dir:
        report = verify_directory(context.disk, Paths(data_dir, context.text("wal-dir")))
    else:
        require_file(context.disk, context.args[0])
        report = verify_file(context.snapshot_disk, context.args[0])
    if form == "json":
        findings = [asdict(each) for each in report.findings]
        result = {"damaged": report.corrupt, "facts": dict(report.facts), "findings": findings}
        context.print(to_json(result) + "\n")
    else:
        context.print(_text(report))
    if report.corrupt:
        raise ExitError(EXIT_CORRUPT)


def _text(report: VerifyReport) -> str:
    def painted(word: str) -> str:
        return paint(word, _COLOURS[word], sys.stdout)

    out = [f"{name}: {text}\n" for name, text in report.facts]
    for finding in report.findings:
        place = f"{finding.path}, offset {finding.offset}" if finding.offset >= 0 else finding.path
        out.append(f"{painted(finding.level)}: {place}: {finding.text}\n")
        out.append(f"  Try: {finding.advice}\n")
    bad = sum(finding.level == "bad" for finding in report.findings)
    out.append(f"{painted('bad' if bad else 'fine')}: {bad or 'no'} problem{'s' * (bad != 1)} found\n")
    return "".join(out)
