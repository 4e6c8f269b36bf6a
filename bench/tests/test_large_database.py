"""Runs every step of `python -m bench.large_database` on a small database."""

import sys

import pytest

from tests.support.oracle import ROOT, run, upstream_binary


@pytest.mark.tier("release")
@pytest.mark.skipif(sys.platform != "linux", reason="the benchmark needs Linux")
def test_all_steps_succeed_with_a_snapshot_in_large_blobs():
    upstream_binary("etcdctl")
    done = run(sys.executable, "-m", "bench.large_database", "--gb=0.07", "--kinds=quorate", cwd=ROOT, timeout=150)
    assert done.returncode == 0, done.stderr
    assert done.stdout.count(", 0 failed") == 8
    assert done.stdout.splitlines()[-1].startswith("| backup restore |")
