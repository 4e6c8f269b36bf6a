"""`make release-check` in a miniature repository, whose targets record that they ran."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.support.oracle import ROOT

MAKEFILE = """
slow: ## ROWS="name ..."
\techo "slow$(ROWS)$$QUORATE_PURE$$PYTEST_ADDOPTS" >>ran
soak:
\techo soak >>ran
\ttest ! -e broken
mutation:
\ttouch src/edited.py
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


def test_only_a_change_of_the_source_outdates_a_pass(repository):
    repository.check("slow")
    before = repository.git("rev-parse", "HEAD")
    repository.commit("README.md", "text")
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


def test_options_of_the_targets_do_not_reach_a_stage(repository):
    assert repository.check("slow", ROWS="few", QUORATE_PURE="1", PYTEST_ADDOPTS="-k few")[2] == ["slow"]
