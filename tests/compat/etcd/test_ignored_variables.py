"""With --config-file, a member names the variables of Quorate's own settings that it ignores."""

import json
from pathlib import Path

import pytest

from quorate.cli.etcd.command import IGNORED_VARIABLE, LOADED
from tests.support.oracle import environment, quorate_command, run

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]


def test_ignored_variables_are_named_without_their_values(tmp_path: Path) -> None:
    path = tmp_path / "etcd.yaml"
    path.write_text("heartbeat-interval: 0\n")  # the member exits before it listens
    variables = {"ETCD_BACKUP_URL": "s3://key:hunter2@bucket", "ETCD_AUTOPILOT": "true"}
    others = {"ETCD_NAME": "m1", "ETCD_AUDIT_LOG": "", "ETCD_CONFIG_FILE": str(path)}
    log = run(*quorate_command(), env=environment(variables | others)).stderr
    lines = [json.loads(line) for line in log.splitlines()]
    assert lines[0]["msg"] == LOADED
    warned = {each["variable-name"]: each["level"] for each in lines if each["msg"] == IGNORED_VARIABLE}
    assert warned == dict.fromkeys(variables, "warn")
    assert "hunter2" not in log
