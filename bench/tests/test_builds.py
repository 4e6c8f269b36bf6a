"""The measurements with which two builds are compared: CPU time, instructions, and the rows besides Kubernetes'."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench.builds import select_setups
from bench.counter import InstructionCounter
from bench.kubernetes import backups, processes
from tests.support.waiting import pause

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux"),
    pytest.mark.tier("ci"),
]
needs_go = pytest.mark.skipif(not shutil.which("go"), reason="the load generator needs Go")
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}


def test_cpu_time_includes_running_and_exited_children() -> None:
    work = "import time\nwhile time.process_time() < 0.1: pass\nprint(flush=True); input()"
    script = 'echo | "$0" -Sc "$1" >/dev/null; "$0" -Sc "$1"; true'
    with subprocess.Popen(["sh", "-c", script, sys.executable, work], **PIPES) as shell:
        shell.stdout.readline()
        seconds = processes.tree_cpu_seconds(shell.pid)
        shell.communicate(b"\n")
    assert seconds > 0.17  # the times of an exited child are rounded down


@pytest.mark.tier("release")
@pytest.mark.skipif(not shutil.which("valgrind"), reason="the counter needs valgrind")
def test_counter_agrees_with_callgrind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONHASHSEED", "0")
    work = "import os\nfor n in range(50_000): str(n).split('1')\nprint(flush=True); input(); os._exit(0)"
    command, counter, dump = [sys.executable, "-Sc", work], InstructionCounter(tmp_path), tmp_path / "dump"
    subprocess.run(["valgrind", "--tool=callgrind", f"--callgrind-out-file={dump}", *command], input=b"\n", check=True)
    with subprocess.Popen([*counter.launcher, *command], **PIPES) as process:
        process.stdout.readline()
        counted = counter.read(process.pid)
        process.communicate(b"\n")
    assert counted == pytest.approx(int(dump.read_text().rpartition("totals:")[2]), rel=0.01)
    with pytest.raises(processes.BenchmarkError, match="does not run under the instruction counter"):
        counter.read(os.getpid())


@pytest.mark.tier("release")
@needs_go
def test_json_and_login_rows_run(tmp_path: Path) -> None:
    testbed, (setup,) = processes.Testbed(tmp_path, (10, 20), 10), select_setups(["client"])
    with testbed.cluster("quorate", 1) as members, testbed.generator() as generator:
        assert [load.sample(generator, members, 1)["operations"] for load in setup.loads] == [1, 1, 1]


@pytest.mark.tier("release")
@needs_go
def test_measurement_fails_if_the_backup_agent_hangs_or_exits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    testbed = processes.Testbed(tmp_path, (10, 20), 10)
    with testbed.cluster("quorate", 1, with_backups=True) as members, testbed.generator() as generator:

        def put() -> int:
            return processes.measure(generator, members, members[0], "put", 1, 5)["revision"]

        assert put() == 6
        (agent,) = processes.children_of(processes.pid_of(members[0]))
        pause(agent)
        try:
            with monkeypatch.context() as patch:
                patch.setattr(backups, "TIMEOUT_S", 1)
                with pytest.raises(processes.BenchmarkError, match="the backup did not reach revision 11"):
                    put()
        finally:
            os.kill(agent, signal.SIGKILL)
        with pytest.raises(processes.BenchmarkError, match="did not keep running: quorate_backup_errors_total is"):
            put()
