"""Runs `python -m bench.kubernetes` with tiny workloads to test its report, response validation and cleanup."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from bench.kubernetes import processes, rows
from bench.kubernetes.results import METRICS, SERVERS, Results
from tests.support.oracle import ROOT, environment, has_upstream
from tests.support.waiting import until

pytestmark = [
    pytest.mark.tier("ci"),
    pytest.mark.skipif(not has_upstream(), reason="the benchmark needs etcd 3.7; run make upstream"),
    pytest.mark.skipif(sys.platform != "linux" or not shutil.which("go"), reason="the benchmark needs Linux and Go"),
]


@contextmanager
def benchmark(folder: Path, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run the benchmark, and check afterwards that it left no temporary directory."""
    command = [sys.executable, "-m", "bench.kubernetes", f"--json={folder / 'results.json'}", *arguments]
    # Tests reserve ports in a shared file in TMPDIR. The benchmark gets its own TMPDIR, so link that file into it to
    # avoid port conflicts with concurrent tests.
    registry = f"quorate-test-ports-{os.getuid()}"
    (folder / registry).symlink_to(Path(tempfile.gettempdir(), registry))
    with subprocess.Popen(command, cwd=ROOT, env=environment({"TMPDIR": str(folder)})) as process:
        try:
            yield process
        finally:
            process.terminate()
    assert [path for path in folder.iterdir() if path.is_dir()] == []


@pytest.mark.tier("release")
def test_interrupted_run_keeps_its_results_and_leaves_no_process(tmp_path: Path) -> None:
    saved = tmp_path / "results.json"
    with benchmark(tmp_path, "single/put/64", "--keys=64", "--rounds=1", "--scale=100") as process:
        # The timeout is long because the benchmark compiles its load generator on the first run.
        until(lambda: saved.exists() or process.poll() is not None, 600)
        children = psutil.Process(process.pid).children(recursive=True)
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 130
    assert len(children) == 4  # one member and one load generator each for Quorate and for etcd
    assert not any(child.is_running() for child in children)
    assert Results.load([saved]).rows["single/create/64"].values("quorate", "operations") == [64]


def test_generator_rejects_a_wrong_response(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    testbed = processes.Testbed(tmp_path, (10, 20), 10)
    with testbed.cluster("upstream", 1) as (member,), testbed.generator(pods=1) as generator:
        assert generator.run("create", member.endpoint, 1, 1)["operations"] == 1
        assert generator.run("get", member.endpoint, 1, 5)["operations"] == 5
        assert member.etcdctl("del", "--prefix", "/registry/").stdout == "1\n"
        with pytest.raises(processes.BenchmarkError, match="exited with status 1"):
            generator.run("get", member.endpoint, 1, 1)
    assert "did not return the value of revision 2" in capfd.readouterr().err


@pytest.mark.parametrize("default_etcd", [False, True])
def test_etcd_has_a_separate_http_port_unless_the_default_is_requested(tmp_path: Path, default_etcd: bool) -> None:
    with processes.Testbed(tmp_path, (10, 20), 10, default_etcd).cluster("upstream", 1) as (member,):
        command = " ".join(psutil.Process(processes.pid_of(member)).cmdline())
    assert ("--listen-client-http-urls=https://" in command) != default_etcd


@pytest.mark.tier("release")
def test_every_benchmark_scenario_runs_and_appears_in_the_report(tmp_path: Path) -> None:
    with benchmark(tmp_path, "--rounds=1", "--scale=0.01", "--keys=600", "--growth-keys=500,2000") as process:
        assert process.wait(900) == 0
    results = Results.load([tmp_path / "results.json"])
    extra = {"leader/create/64", "single/create/64", "single/memory", "floor/tls", "floor/tls+fsync"}
    stages = {f"{kind}/{keys}" for kind in ("growth", "pause") for keys in (500, 2000)}
    assert set(results.rows) == set(rows.ALL_ROWS) - {"floor", "growth"} | extra | stages
    for row in results.rows.values():
        for server in ["floor"] if row.kind == "floor" else SERVERS:
            (sample,) = row.samples[server]
            assert set(sample) >= set(METRICS[row.kind]) - {"step_ms"}, row.name
    assert results.rows["follower/fanout/8"].values("quorate", "operations") == [15 * 100]
    assert results.rows["single/compact/64"].values("upstream", "operations") == [600 + 120]
    picture = tmp_path / "plot.svg"
    report = [sys.executable, "-m", "bench.kubernetes.report", str(tmp_path / "results.json"), f"--svg={picture}"]
    printed = subprocess.run(report, cwd=ROOT, env=environment(), capture_output=True, text=True, check=True).stdout
    assert all(f"| {row.title} |" in printed for row in results.rows.values())
    assert "watch fan-out, 8 in flight" in picture.read_text()
