"""The release check in a miniature repository, whose targets record that they ran."""

import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys

import pytest

from tests.support.oracle import ROOT

TOOL = runpy.run_path(str(ROOT / "tools/release_check.py"))
COMMANDS = {
    part: [command for commands in stages().values() for command in commands] for part, stages in TOOL["PARTS"].items()
}
MAKEFILE = """
options: ## ROWS="name ...", WHEEL=1
%:
\t@echo "$@ $(SEED)$(SEEDS)$(ROWS)$$QUORATE_PURE$$PYTEST_ADDOPTS" >>ran
\t@test ! -e $@.sh || sh $@.sh
Makefile: ;
"""
CHECK_PID = "$(cut -d' ' -f6 /proc/$$/stat)"  # it leads the session


class Repository:
    def __init__(self, folder):
        self.folder = folder
        for name in ("tools/release_check.py", TOOL["FAILED_SEEDS"]):
            (folder / name).parent.mkdir()
            shutil.copy(ROOT / name, folder / name)
        (folder / ".gitignore").write_text("ran\nbuild\n*.sh\n")
        (folder / "Makefile").write_text(MAKEFILE)
        author = "-c user.name=test -c user.email=test@example.com -c commit.gpgsign=false"
        for words in ("init -q", "add .", f"{author} commit -qm first"):
            subprocess.run(["git", *words.split()], cwd=folder, check=True)

    def let(self, target, script):
        (self.folder / f"{target}.sh").write_text(script)

    def check(self, *words, **variables):
        """Return the exit status, the table's results by stage, and the targets that ran with their seeds."""
        (self.folder / "ran").write_text("")
        command = [sys.executable, "tools/release_check.py", *words]
        env = {"PATH": os.environ["PATH"], **variables}
        done = subprocess.run(
            command, cwd=self.folder, env=env, capture_output=True, text=True, check=False, start_new_session=True
        )
        self.output = done.stdout + done.stderr
        rows = done.stdout.partition("MINUTES\n")[2].partition("\n\n")[0].splitlines()
        table = {row[:14].strip(): row[14:27].strip() for row in rows}
        return done.returncode, table, [line.strip() for line in (self.folder / "ran").read_text().splitlines()]


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


@pytest.mark.tier("ci")
def test_gate_runs_everything_again_with_the_same_seeds(repository):
    status, table, ran = repository.check("gate")
    assert (status, table) == (0, dict.fromkeys(TOOL["gate"](), "passed"))
    assert "sim 537242188" in ran  # from the list of seeds that have failed
    assert repository.check("gate") == (status, table, ran)


@pytest.mark.tier("ci")
def test_gate_goes_on_after_a_failure_and_names_its_log(repository):
    everything = repository.check("gate")[2]
    repository.let("raft-scripts", "echo the cause; exit 1")
    status, table, ran = repository.check("gate")
    assert (status, ran, table.pop("etcd-suites"), set(table.values())) == (1, everything, "FAILED", {"passed"})
    log = re.findall(r"FAILED: make raft-scripts\n +(\S+)", repository.output)[-1]
    assert "the cause" in (repository.folder / log).read_text()


def test_selected_stages_are_not_reported_as_the_whole_gate(repository):
    assert repository.check("gate", "upgrade") == (0, {"upgrade": "passed"}, ["upgrade-check"])
    assert f"gate: 1 of {len(TOOL['gate']())} stages passed" in repository.output


@pytest.mark.parametrize("signal", ["INT", "TERM"])
def test_interrupted_run_stops_its_stage_and_prints_its_table(repository, signal):
    cleans_up = "trap 'sleep 0.1; echo stopped >>ran; exit' INT"
    repository.let("guests", f"{cleans_up}; kill -{signal} {CHECK_PID}; for _ in $(seq 600); do sleep 0.1; done")
    status, table, ran = repository.check("platforms", "cluster", "guests", "speed")
    assert ran[-1] == "stopped"
    assert (status, table) == (1, {"cluster": "passed", "guests": "interrupted", "speed": "not run"})


def test_variables_of_the_caller_do_not_shrink_a_stage(repository):
    variables = {"ROWS": "one", "QUORATE_PURE": "1", "PYTEST_ADDOPTS": "-k one", "MAKEFLAGS": "-- ROWS=two"}
    assert repository.check("gate", "upgrade", **variables)[2] == ["upgrade-check"]


def test_only_the_gate_tests_on_the_wheel(repository):
    for target in ("upgrade-check", "bench-instructions"):  # the last release, its baseline, is not optimized either
        repository.let(target, 'echo "wheel=$WHEEL" >>ran')
    assert "wheel=1" in repository.check("gate", "upgrade")[2]
    assert "wheel=" in repository.check("platforms", "speed", WHEEL="1")[2]


def test_uncommitted_change_is_refused_before_and_after_the_run(repository):
    repository.let("mutation", "touch edited.py")
    assert repository.check("gate", "mutation")[0] == 1
    assert "The checkout changed" in repository.output
    assert repository.check("gate") == (1, {}, [])
    assert "edited.py" in repository.output


def test_stage_of_another_part_is_refused(repository):
    assert repository.check("gate", "cluster") == (2, {}, [])
    assert re.search("^platforms: .*cluster", repository.output, re.MULTILINE)


@pytest.mark.parametrize("minutes", ["0", "nan"])
def test_searches_without_time_are_refused(repository, minutes):
    assert repository.check("searches", f"--minutes={minutes}") == (2, {}, [])


def test_search_goes_on_with_new_seeds_and_reports_each_failure(repository):
    repository.let("fuzz", "exit 1")
    repository.let("corruption", f'test "$(grep -c fuzz ran)" -lt 3 || kill -INT {CHECK_PID}')
    status, table, ran = repository.check("searches", "fuzz", "corruption")
    seeds = [line.split()[1] for line in ran if line.startswith("fuzz")]
    assert (status, table["fuzz"], len(set(seeds))) == (1, "FAILED", len(seeds))
    assert re.findall(r"FAILED: make fuzz SEED=(\d+)", repository.output.partition("MINUTES\n")[2]) == seeds


def test_searches_share_the_time_and_stop_when_it_is_used():
    runs, lengths = [], {"soak": 1500, "sim": 100, "crash": 300}
    for name, commands in TOOL["rounds"](list(lengths), 60, runs):
        runs.append(TOOL["Run"](name, commands[0], ROOT, seconds=lengths[name]))
    assert [TOOL["seconds_of"](runs, name) for name in lengths] == [1500, 1000, 1200]


def test_search_that_gets_no_time_is_not_a_pass(repository):
    status, table, _ = repository.check("searches", "sim", "fuzz", "--minutes=1e-9")
    assert (status, table) == (1, {"sim": "passed", "fuzz": "not run"})


@pytest.mark.parametrize("part", COMMANDS)
def test_every_command_names_targets_and_variables_of_the_makefile(part):
    makefile = (ROOT / "Makefile").read_text()
    targets = set(re.findall(r"^([a-z][\w-]*):.* ## ", makefile, re.MULTILINE))
    known = targets | set(re.findall(r"\$\(([A-Z_]+)\)", makefile))
    assert {word.partition("=")[0] for command in COMMANDS[part] for word in shlex.split(command)} - known == set()


def test_every_search_for_faults_is_run_by_some_part():
    sections = re.findall(r"^##@ (?:Inject|Compare).*?(?=^##@)", (ROOT / "Makefile").read_text(), re.M | re.S)
    targets = set(re.findall(r"^([a-z][\w-]*):.* ## ", "".join(sections), re.MULTILINE))
    assert targets - {command.split()[0] for commands in COMMANDS.values() for command in commands} == {"upstream"}
