"""Run the commands of docs/operate/audit.md on the one-machine cluster, with TLS and authentication enabled."""

import re
from contextlib import closing
from pathlib import Path

import pytest

from tests.e2e.deploy.page import commands
from tests.e2e.docs.lab import CREATE, START, Lab

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]


def test_documented_commands_enable_audit_log_and_find_who_deleted_a_key(tmp_path: Path) -> None:
    with closing(Lab(tmp_path)) as lab:
        lab.run(CREATE)
        lab.run(START)
        lab.run_on_each(*commands("Turn it on", "operate/audit.md"))
        lab.run(
            'curl -sSf --cacert "$ETCDCTL_CACERT" --cert "$ETCDCTL_CERT" --key "$ETCDCTL_KEY" "$CLIENT_URL/v3/kv/put" '
            """-d '{"key": "L2NvbmZpZy9hcHA="}'"""
        )
        lab.run(commands("Enable authentication")[0])
        lab.run("etcdctl del --prefix /config/")
        shown = lab.run(*commands("Find who changed a key", "operate/audit.md"))
    assert shown.startswith("/config/app was deleted by root from 127.0.0.1:")
    # Before authentication is enabled, the recorded user is the client certificate's common name.
    assert re.search(r" root +127\.0\.0\.1:\d+ +put +/config/app\n", shown)
