"""`tools/etcd_suites.py` with a fake suite, whose test has a given outcome in each run."""

import runpy

import pytest

from tests.support.oracle import ROOT

SUITE = """#!/bin/sh
echo >>"$0.runs"
echo "--- $(sed -n "$(wc -l <"$0.runs")p" "$0.outcomes"): TestPut (0.00s)"
"""


@pytest.mark.parametrize("outcomes", ["PASS", "FAIL PASS", "SKIP PASS", "SKIP FAIL", "SKIP SKIP", "FAIL FAIL"])
def test_a_test_that_does_not_pass_is_retried_once(outcomes, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    tool = runpy.run_path(str(ROOT / "tools/etcd_suites.py"))
    suites = tool["SUITES"]
    suites.mkdir(parents=True)
    (suites / "e2e.test").write_text(SUITE)
    (suites / "e2e.test").chmod(0o755)
    (suites / "e2e.test.outcomes").write_text("\n".join([*outcomes.split(), "one run too many"]))

    run = tool["Run"](tmp_path, tmp_path, isolated=False)
    run.all(["e2e/TestPut"], jobs=1)

    assert run.outcome("e2e/TestPut") == outcomes.split()[-1]
    assert (suites / "e2e.test.runs").read_text() == "\n" * len(outcomes.split())
