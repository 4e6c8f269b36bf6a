"""`tools/etcd_suites.py` with a fake suite, whose test has a given outcome in each run."""

import runpy

import pytest

from tests.support.oracle import ROOT

# It records the commands of each run in one line.
SUITE = """#!/bin/sh
bin=${4#*=}
echo $(readlink -f "$bin/etcd" "$bin/etcdutl" "$bin/etcdctl") >>"$0.runs"
echo "--- $(sed -n "$(wc -l <"$0.runs")p" "$0.outcomes"): $(echo "${2#*=}" | tr -d '^$') (0.00s)"
"""


class FakeSuite:
    def __init__(self, folder):
        self.tool = runpy.run_path(str(ROOT / "tools/etcd_suites.py"))
        self.suites = self.tool["SUITES"]
        self.upstream = self.tool["Run"](self.tool["UPSTREAM"], self.suites / "upstream", isolated=False)
        self.quorate = self.tool["Run"](folder / "bin", self.suites / "quorate", isolated=False)
        for run in (self.upstream, self.quorate):
            run.output_dir.mkdir(parents=True)
            run.commands.mkdir()
        (self.suites / "e2e.test").write_text(SUITE)
        (self.suites / "e2e.test").chmod(0o755)

    def passes(self, test, outcomes):
        """Return the tool's verdict, and check that it has run the test once for each outcome."""
        (self.suites / "e2e.test.runs").write_text("")
        (self.suites / "e2e.test.outcomes").write_text("\n".join(outcomes.split()))
        passed = self.tool["compare"]([test], self.upstream, self.quorate, jobs=1)
        assert len(self.commands()) == len(outcomes.split())
        return passed

    def commands(self):
        return [line.split() for line in (self.suites / "e2e.test.runs").read_text().splitlines()]


@pytest.fixture
def suite(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    return FakeSuite(tmp_path)


@pytest.mark.parametrize(
    ("on_quorate", "on_upstream", "passed"),
    [
        ("PASS", "", True),
        ("FAIL PASS", "", True),
        ("SKIP PASS", "", True),
        ("SKIP SKIP", "SKIP SKIP", True),
        ("SKIP SKIP", "PASS", False),
        ("SKIP FAIL", "PASS", False),
        ("FAIL FAIL", "SKIP PASS", False),
    ],
)
def test_a_test_that_does_not_pass_is_retried_once_and_then_runs_on_upstream(suite, on_quorate, on_upstream, passed):
    assert suite.passes("e2e/TestPut", f"{on_quorate} {on_upstream}") == passed


def test_outcome_on_upstream_is_not_taken_from_an_earlier_run(suite, capsys):
    assert not suite.passes("e2e/TestPut", "FAIL FAIL PASS")
    assert suite.passes("e2e/TestPut", "FAIL FAIL FAIL FAIL")
    assert "do not pass on upstream etcd either: e2e/TestPut" in capsys.readouterr().out
    assert not suite.passes("e2e/TestPut", "FAIL FAIL PASS")


def test_accepted_failure_is_printed_with_its_reason(suite, capsys):
    assert suite.passes("e2e/TestForceNewCluster_BackendConsistentIndexAheadOfWAL", "FAIL FAIL PASS")
    assert "accepted: If the WAL ends" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("test", "client"), [("e2e/TestPut", "quorate"), ("e2e/TestRestoreCompactionRevBump", "upstream")]
)
def test_only_a_timed_test_gets_upstreams_etcdctl(suite, test, client):
    assert suite.passes(test, "PASS")
    own, etcdctl = suite.quorate.commands, getattr(suite, client).commands / "etcdctl"
    assert suite.commands() == [[f"{own}/etcd", f"{own}/etcdutl", str(etcdctl)]]
