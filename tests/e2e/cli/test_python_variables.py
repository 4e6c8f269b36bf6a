"""If a parent program's Python variables stop a command, the error names them."""

import sys
import tomllib
from pathlib import Path

import pytest

from tests.e2e.cli.commands import run
from tests.support.oracle import ROOT, Member

pytestmark = pytest.mark.expect_errors("ImportError: for another program", "ImportError: lazy import of")

SCRIPTS = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]


def path_with_broken(module: str, folder: Path) -> dict[str, str]:
    (folder / f"{module}.py").write_text("raise ImportError('for another program')")
    return {"PYTHONPATH": f"{folder}:{ROOT / 'src'}"}


@pytest.mark.parametrize("name", [*SCRIPTS, "etcdctl"])
def test_command_names_the_variable_if_its_first_import_fails(name: str, tmp_path: Path) -> None:
    if name in SCRIPTS:
        code = "from {0} import {1}; {1}()".format(*SCRIPTS[name].split(":"))
    else:
        code = (ROOT / "packaging" / name).read_text()
    word = "version" if name == "etcdctl" else "--help"  # etcdctl's help imports no module that could be replaced
    status, _, stderr = run(sys.executable, "-S", "-c", code, word, env=path_with_broken("types", tmp_path))
    assert status == 1
    assert f"PYTHONPATH={tmp_path}" in stderr.splitlines()[-1]


@pytest.mark.process
def test_member_names_the_variable_in_its_log(tmp_path: Path) -> None:
    member = Member("quorate")
    try:
        status, _, stderr = run(*member.command_line(), env=path_with_broken("uvloop", tmp_path))
    finally:
        member.close()
    assert status == 1
    assert f'"advice":"Quorate is a Python program, so this error may be caused by PYTHONPATH={tmp_path}' in stderr
