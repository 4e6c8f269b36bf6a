"""`etcdctl check perf` and `check datascale` print the same messages, progress bars and results as upstream.

The full-length checks run only with `make slow`.
"""

from __future__ import annotations

import re

import pytest

from tests.compat.etcdctl.comparison import ClientComparison

pytestmark = [pytest.mark.oracle, pytest.mark.process]
STEP = re.compile(r"(?m)^ \d+ / \d+ +\d+\.\d\d%( \d\dm\d\ds| (\d+m)?\d+s)?")


@pytest.mark.parametrize("name", ["perf", "datascale"])
def test_check_refuses_prefix_that_already_has_keys(clients: ClientComparison, name: str) -> None:
    clients.run("put", "p/1", "v", code=0)
    clients.run("check", name, "--prefix=p/", code=3)
    clients.run("check", name, "ignored", "--prefix=p/", "--load=small", code=3)
    clients.run("check", name, "--prefix=p/", "--load=xLarge", code=3)
    clients.run("check", name, "--endpoints=", "--prefix=p/", endpoint=False)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["perf", "datascale"])
def test_check_output_matches_upstream(clients: ClientComparison, name: str) -> None:
    shown = []
    for setup in clients.setups:  # Run sequentially, because the commands measure performance.
        done = setup.run(["check", name, "--auto-compact", "--auto-defrag", "--prefix=c/"], limit_s=300)
        assert done.code == 0, done
        # Upstream may print its next message on the progress bar's line, before the bar reaches 100%.
        out = done.stdout.replace("\r", "\n")
        steps = [match[0] for match in STEP.finditer(out)]
        assert steps[0].endswith("  0.00%")
        assert setup is clients.upstream or "100.00%" in steps[-1]
        rest = [setup.normalize(line) for line in STEP.sub("\n", out).splitlines() if line]
        shown.append([re.sub(r"\d+(\.\d+)?", "#", line) for line in rest])
    assert shown[1] == shown[0]
    assert shown[2] == shown[0]
    for setup in clients.setups:  # The number of written keys depends on speed, so check only that all were deleted.
        assert '"Count" : 0' in setup.run(["get", "c/", "--prefix", "--count-only", "-w", "fields"]).stdout
