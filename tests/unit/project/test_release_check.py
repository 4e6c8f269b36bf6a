"""`make release-check` in a miniature repository, whose targets record that they ran."""

import functools
import os
import re
import runpy
import shutil
import subprocess
import sys

import pytest

from tests.support.oracle import ROOT

MAKEFILE = """
slow: ## ROWS="name ..."
\techo "slow$(ROWS)$$QUORATE_PURE$$PYTEST_ADDOPTS" >>ran
soak:
\techo soak$(ARGS) >>ran
\ttest ! -e broken
crash:
\techo $(SEED) >>ran
\ttest ! -e broken
mutation:
\ttouch src/edited.py
\ttest ! -e broken
"""


class Repository:
    def __init__(self, folder):
        self.folder = folder
        for name in ("tools", "src"):
            (folder / name).mkdir()
        shutil.copy(ROOT / "tools/release_check.py", folder / "tools")
        self.git("init")
        self.commit(".gitignore", "ran\nbroken\ncache\n")
        self.commit("Makefile", MAKEFILE)

    def git(self, *words):
        author = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        return subprocess.check_output(["git", *author, *words], cwd=self.folder, text=True).strip()

    def commit(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)
        self.git("add", ".")
        self.git("commit", "-m", name)

    def check(self, *words, **variables):
        """Return the exit status, the table's results by stage, and the targets that ran."""
        (self.folder / "ran").write_text("")
        env = {"PATH": os.environ["PATH"], "XDG_CACHE_HOME": str(self.folder / "cache"), **variables}
        command = [sys.executable, "tools/release_check.py", *words]
        done = subprocess.run(command, cwd=self.folder, env=env, capture_output=True, text=True, check=False)
        rows = done.stdout.partition("MINUTES\n")[2].partition("\n\n")[0].splitlines()
        table = {row[:14].strip(): row[14:24].strip() for row in rows}
        return done.returncode, table, (self.folder / "ran").read_text().split()


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def test_second_run_repeats_only_the_failed_stage(repository):
    (repository.folder / "broken").touch()
    assert repository.check("soak", "slow") == (1, {"soak": "FAILED", "slow": "passed"}, ["soak", "slow"])
    (repository.folder / "broken").unlink()
    assert repository.check("soak", "slow") == (0, {"soak": "passed", "slow": "passed"}, ["soak"])


def test_stage_that_has_not_run_is_not_a_pass(repository):
    repository.check("slow")
    status, table, ran = repository.check("--table")
    assert (status, ran, table.pop("slow"), set(table.values())) == (1, [], "passed", {"not run"})


def test_only_a_change_of_an_input_outdates_a_pass(repository):
    repository.check("slow")
    before = repository.git("rev-parse", "HEAD")
    repository.commit("CHANGELOG.md", "text")
    assert repository.check("slow") == (0, {"slow": "passed"}, [])
    repository.commit("src/fix.py", "fix")
    assert repository.check("slow", "--table") == (1, {"slow": "outdated"}, [])
    assert repository.check("slow", f"--since={before}") == (0, {"slow": "passed"}, [])
    assert repository.check("slow", "--since=HEAD") == (0, {"slow": "passed"}, ["slow"])


def test_uncommitted_change_is_refused(repository):
    (repository.folder / "test_new.py").touch()
    assert repository.check("slow") == (1, {}, [])


def test_stage_during_which_the_checkout_changed_has_no_result(repository):
    assert repository.check("mutation")[0] == 1
    (repository.folder / "src/edited.py").unlink()
    assert repository.check("mutation", "--table")[1] == {"mutation": "not run"}


def test_failure_and_its_output_are_kept_even_if_the_stage_leaves_a_file_behind(repository):
    (repository.folder / "broken").touch()
    assert repository.check("mutation")[:2] == (1, {"mutation": "FAILED"})
    (kept,) = repository.folder.glob("cache/**/mutation-failed-*.log")
    assert "$ make mutation" in kept.read_text()


def test_options_of_the_targets_do_not_reach_a_stage(repository):
    assert repository.check("slow", ROWS="few", QUORATE_PURE="1", PYTEST_ADDOPTS="-k few")[2] == ["slow"]


def test_change_outdates_only_the_stages_that_it_is_an_input_of(repository):
    repository.check("slow", "soak")
    repository.commit("src/quorate/console/app.py", "fix")
    assert repository.check("slow", "soak")[2] == ["slow"]


def test_search_is_short_until_the_fixes_since_its_full_run_are_no_longer_narrow(repository):
    repository.check("soak")
    for number, expected in enumerate(["soak--short", "soak--short", "soak", "soak--short"]):
        repository.commit(f"src/fix{number}.py", "line\n" * 100)
        assert repository.check("soak") == (0, {"soak": "passed"}, [expected])
    assert repository.check("soak")[2] == []
    assert repository.check("soak", "--full")[2] == ["soak"]


@pytest.mark.parametrize(
    ("name", "text"), [("src/quorate/version.py", "next"), ("requirements.lock", "newer"), ("src/table.gz", "\0")]
)
def test_new_release_dependency_or_binary_file_needs_a_full_search(repository, name, text):
    repository.check("soak")
    repository.commit(name, text)
    assert repository.check("soak")[2] == ["soak"]


def test_failed_search_is_repeated_in_the_same_form_and_with_the_same_seed(repository):
    for form in ("soak", "soak--short"):
        repository.commit("src/code.py", "bug")
        (repository.folder / "broken").touch()
        status, _, ran = repository.check("soak", "crash")
        assert (status, ran[0]) == (1, form)
        repository.commit("src/code.py", "fix")
        (repository.folder / "broken").unlink()
        assert repository.check("soak", "crash") == (0, {"soak": "passed", "crash": "passed"}, ran)


MEMBER = "src/quorate/cli/etcd/*.py src/quorate/runtime/*.py src/quorate/ops/backup/agent/*.py"
PROGRAMS = {
    "upgrade": f"{MEMBER} tests/compat/released/upgrade.py",
    "kubernetes": f"{MEMBER} tests/compat/kubernetes/test_*.py",
    "crash": f"{MEMBER} tests/e2e/crash/harness.py",
    "sim": "src/quorate/sim/*.py tests/sim/archive/__main__.py",
    "soak": f"{MEMBER} bench/soak/*.py",
    "etcd-suites": f"{MEMBER} src/quorate/cli/etcd?tl/*.py tools/raft_scripts.py",
    "mutation": f"{MEMBER} tests/mutation/*.py tests/sim/*.py",
    "containers": f"{MEMBER} tests/containers/*.py",
    "cluster": f"{MEMBER} tests/cluster/**/*.py",
    "guests": f"{MEMBER} tests/guests/**/*.py tools/smoke.py",
    "speed": f"{MEMBER} bench/instructions.py bench/rates.py",
    "differential": f"{MEMBER} tests/compat/differential/*.py tests/compat/*/test_walk.py tests/*/auth/test_diff*.py",
}


@functools.cache
def imported_by(path):
    """Return the files of the project's modules that a file imports, also inside its functions."""
    if path == "src/quorate/cli/__init__.py":  # each entry point imports only its own program, which PROGRAMS names
        return set()
    statement = r"(?m)^ *(?:from|import) ((?:quorate|tests|bench)[\w.]*)(?: import (\([^)]*|.*))?"
    files = set()
    for module, names in re.findall(statement, (ROOT / path).read_text()):
        stem = ("src/" if module.startswith("quorate") else "") + module.replace(".", "/")
        files |= {f"{stem}.py", *(f"{stem}/{name}.py" for name in ["__init__", *re.findall(r"\w+", names)])}
    return {name for name in files if os.path.exists(f"{ROOT}/{name}")}


@pytest.mark.parametrize("name", PROGRAMS)
def test_inputs_of_a_stage_exist_and_include_what_it_imports(name):
    pathspecs = runpy.run_path(str(ROOT / "tools/release_check.py"))["stages"](0)[name].pathspecs
    assert [each for each in pathspecs if not any(ROOT.glob(each.removeprefix(":!")))] == []
    used = {str(path.relative_to(ROOT)) for pattern in PROGRAMS[name].split() for path in ROOT.glob(pattern)}
    while more := set().union(*map(imported_by, used)) - used:
        used |= more
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "--", *pathspecs]
    assert used - set(subprocess.check_output(command, cwd=ROOT, text=True).splitlines()) == set()
