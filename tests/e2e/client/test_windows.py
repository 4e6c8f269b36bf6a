"""The client works without the features that Windows lacks. `make windows-check` runs the same checks under Wine."""

import re
import subprocess
import sys

import pytest

from tests.support.oracle import ROOT, environment, quorate_command

pytestmark = pytest.mark.tier("release")


@pytest.mark.process
def test_client_works_without_the_features_that_windows_lacks() -> None:
    command = [sys.executable, "-m", "tests.windows", "--pytest=-p tests.windows.simulation", *quorate_command()]
    env = environment({"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"})
    env["PYTHONPATH"] += f":{ROOT}"
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"^\d+ passed", done.stdout, re.MULTILINE), done.stdout
