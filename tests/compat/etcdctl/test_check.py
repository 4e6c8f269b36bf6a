"""`check perf` and `check datascale` print upstream's text, bars and verdicts. Full runs need `make slow`."""

from __future__ import annotations

import re

import pytest

from tests.compat.etcdctl.twins import Twins

pytestmark = [pytest.mark.oracle, pytest.mark.process]
STEP = re.compile(r"(?m)^ \d+ / \d+ +\d+\.\d\d%( \d\dm\d\ds| (\d+m)?\d+s)?")


@pytest.mark.parametrize("name", ["perf", "datascale"])
def test_check_refuses_prefix_that_already_has_keys(twins: Twins, name: str) -> None:
    twins.run("put", "p/1", "v", code=0)
    twins.run("check", name, "--prefix=p/", code=3)
    twins.run("check", name, "ignored", "--prefix=p/", "--load=small", code=3)
    twins.run("check", name, "--prefix=p/", "--load=xLarge", code=3)
    twins.run("check", name, "--endpoints=", "--prefix=p/", endpoint=False)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["perf", "datascale"])
def test_check_output_matches_upstream(twins: Twins, name: str) -> None:
    shown = []
    for tool in twins.tools:  # Run sequentially, because the commands measure performance.
        done = tool.run(["check", name, "--auto-compact", "--auto-defrag", "--prefix=c/"], limit_s=300)
        assert done.code == 0, done
        # Upstream may print its next message on the progress bar's line, before the bar reaches 100%.
        out = done.stdout.replace("\r", "\n")
        steps = [match[0] for match in STEP.finditer(out)]
        assert steps[0].endswith("  0.00%")
        assert tool is twins.upstream or "100.00%" in steps[-1]
        rest = [tool.side.normal(line) for line in STEP.sub("\n", out).splitlines() if line]
        shown.append([re.sub(r"\d+(\.\d+)?", "#", line) for line in rest])
    assert shown[1] == shown[0]
    assert shown[2] == shown[0]
    for tool in twins.tools:  # The number of written keys depends on speed, so check only that all were deleted.
        assert '"Count" : 0' in tool.run(["get", "c/", "--prefix", "--count-only", "-w", "fields"]).stdout
