"""When the Makefile installs the package again. The tests use a miniature source tree, and `true` as its Python."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.support.oracle import ROOT

MODULE, SCRIPT = "src/quorate/errors.py", "src/quorate/console/static/main.js"


def make(tree, *arguments):
    env = {"PATH": os.environ["PATH"]}
    return subprocess.run(["make", *arguments], cwd=tree, env=env, capture_output=True, text=True, check=True).stdout


@pytest.fixture
def tree(tmp_path):
    """A source tree in which `make build` has just run."""
    stamps = (".venv/.base", ".venv/.commands", ".venv/.dev")
    for name in (MODULE, SCRIPT, "pyproject.toml", "requirements.lock", *stamps, ".venv/bin/python"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    shutil.copy(shutil.which("true"), tmp_path / ".venv/bin/python")
    shutil.copy(ROOT / "Makefile", tmp_path)
    make(tmp_path, "build")
    return tmp_path


@pytest.mark.parametrize("name", [MODULE, SCRIPT])
def test_build_installs_again_only_after_a_file_is_edited_or_deleted(tree, name):
    assert "install.py" not in make(tree, "build")
    (tree / name).write_text("edited")
    assert "install.py" in make(tree, "build")
    (tree / name).unlink()
    assert "install.py" in make(tree, "build")


def test_compiled_build_replaces_an_interpreted_one(tree):
    make(tree, "build", "QUORATE_PURE=1")
    assert "install.py" in make(tree, "build")


def test_lint_and_test_do_not_build_after_an_edit(tree):
    (tree / MODULE).write_text("edited")
    assert "install.py" not in make(tree, "--dry-run", "lint", "test")
    assert "install.py" in make(tree, "--dry-run", "check")


@pytest.mark.parametrize("name", [MODULE, "dist/quorate_etcd-1.whl"])
def test_stages_share_the_optimized_wheel_until_it_is_outdated_or_deleted(tree, name):
    stages = ("--dry-run", "install-check", "containers", "WHEEL=1")
    write_stamp = make(tree, "--dry-run", "dist").splitlines()[-1]
    subprocess.run(
        f"mkdir dist; touch dist/quorate_etcd-1.whl dist/quorate_etcd-1.tar.gz; {write_stamp}",
        shell=True,
        cwd=tree,
        check=True,
    )
    assert "pip wheel" not in make(tree, *stages)
    (tree / name).unlink()
    assert make(tree, *stages).count("pip wheel") == 1


def test_checksums_cover_exactly_the_files_that_are_in_dist(tree):
    (tree / "dist").mkdir()
    for name in ("a.whl", "b.tar", ".built"):
        (tree / "dist" / name).write_text(name)
        make(tree, "checksums")
    checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=tree / "dist", text=True)
    assert checked == "a.whl: OK\nb.tar: OK\n"


def refusal(tree, *arguments):
    with pytest.raises(subprocess.CalledProcessError) as failed:
        make(tree, *arguments)
    output = failed.value.stdout + failed.value.stderr
    (line,) = [each for each in output.splitlines() if not each.startswith("find:")]  # the tree lacks some files
    return line


@pytest.mark.parametrize("target", ["run", "test", "demo"])
def test_older_python_gets_one_line(tree, target):
    (tree / ".venv/lib/python3.11").mkdir(parents=True)
    assert ".venv has python3.11; delete .venv" in refusal(tree, target)

    make(tree, "clean")
    (tree / "sitecustomize.py").write_text("import sys; sys.version_info = (3, 14, 0)")
    for python in (f"env PYTHONPATH=. {sys.executable}", "absent-python"):
        assert "needs Python 3.15" in refusal(tree, target, f"PYTHON={python}")
    assert not (tree / ".venv").exists()
