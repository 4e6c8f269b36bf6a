"""Compares the sample output in the manual's `text` blocks with what a command has printed."""

import re

from tests.e2e.deploy.page import commands
from tests.support.waiting import until

_ID = r"\b(?=[a-f]*\d)[0-9a-f]{7,}\b"
_QUANTITY = r"\d+(?:[.,]\d+)*(?:(?:[hm]\d+(?:\.\d+)?)* ?(?:[kKMGT]i?B|B|[nµum]?s)\b)?"


def _shape(line):
    """Remove what differs between runs: IDs, numbers with their units, and the widths of columns."""
    return " ".join(re.sub(r"([-─])\1\1+", "---", re.sub(f"{_ID}|{_QUANTITY}", "0", line)).split())


def as_pattern(sample):
    """Return the regular expression for a sample of output, in which `...` stands for any text within a line."""
    return ".*".join(map(re.escape, sample.split("...")))


def unprinted(sample, output):
    """Return the lines of a sample that the output lacks. The order may differ."""
    printed = "\n".join(map(_shape, output.splitlines()))
    patterns = {line: as_pattern(_shape(line)) for line in sample.splitlines() if line}
    return [line for line, pattern in patterns.items() if not re.search(f"^{pattern}$", printed, re.MULTILINE)]


def assert_sample(output, heading, page, index=0):
    """Check that the output has all lines of a `text` block under a heading."""
    missing = unprinted(commands(heading, page, "text")[index], output)
    assert not missing, f"{page} shows {missing}, but the command printed:\n{output}"


def wait_for_output(lab, script, matches, seconds, failure):
    """Repeat commands until they succeed and their output matches. Return that output."""

    def printed():
        status, output = lab.attempt(script)
        return output if status == 0 and matches(output) else None

    return until(printed, seconds, failure)


def wait_for_sample(lab, script, heading, page, index=0):
    """Repeat commands until they succeed and print all lines of a `text` block under a heading. Return their output."""
    sample = commands(heading, page, "text")[index]
    failure = f"{script} never succeeded with this output:\n{sample}"
    return wait_for_output(lab, script, lambda output: not unprinted(sample, output), 60, failure)
