"""The client and the member work with the oldest protobuf that the packages allow."""

import json
import os
import subprocess
import sys
import tomllib

import pytest

from quorate.testing import EmbeddedMember
from tests.support.oracle import LONG_TIMEOUT_FLAGS, QUORATE_ETCDCTL, ROOT, environment

FLOOR = "5.29"
OLDEST = "5.29.1"  # the preceding release, 5.29.0, was withdrawn from PyPI
PROGRAM = """
import json, urllib.request
import google.protobuf
from quorate.client import ops
from quorate.testing import EmbeddedMember

# Every request counts as slow, so that its text form is written to the log.
with EmbeddedMember(warning_apply_duration="1ns") as etcd, etcd.client() as client:
    revision = client.txn([], [ops.put("k", "v")], []).header.revision
    with client.watch("k", start_revision=revision) as watcher:
        (event,) = next(iter(watcher)).events
    body = json.dumps({"success": [{"requestRange": {"key": "aw=="}}]}).encode()
    (response,) = json.load(urllib.request.urlopen(f"{etcd.url}/v3/kv/txn", body))["responses"]
    print(google.protobuf.__version__, event.kv.value, response["response_range"]["kvs"][0]["value"])
"""


@pytest.mark.parametrize("project", ["pyproject.toml", "packaging/client/pyproject.toml"])
def test_declared_minimum_protobuf_version_is_the_tested_one(project: str) -> None:
    dependencies = tomllib.loads((ROOT / project).read_text())["project"]["dependencies"]
    assert {f"protobuf>={FLOOR}", f"types-protobuf>={FLOOR}"} <= set(dependencies)


@pytest.fixture(scope="module")
def env(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Environment variables that make Python import the oldest supported protobuf instead of the installed version."""
    folder = tmp_path_factory.mktemp("protobuf")
    subprocess.run(
        [sys.executable, "-m", "pip", "install", "-q", "--no-deps", f"--target={folder}", f"protobuf=={OLDEST}"],
        check=True,
    )
    return environment({"PYTHONPATH": os.pathsep.join([str(folder), str(ROOT / "src")])})


@pytest.mark.tier("ci")
def test_client_member_and_gateway_work_with_the_oldest_protobuf(env: dict[str, str]) -> None:
    command = [sys.executable, "-c", PROGRAM]
    done = subprocess.run(command, env=env, capture_output=True, text=True, check=False, timeout=100)
    assert done.stdout == f"{OLDEST} b'v' dg==\n", done.stderr


@pytest.mark.tier("ci")
def test_etcdctl_prints_json(env: dict[str, str], etcd: EmbeddedMember) -> None:
    command = [*QUORATE_ETCDCTL, *LONG_TIMEOUT_FLAGS, f"--endpoints={etcd.endpoint}", "member", "list", "-w", "json"]
    (member,) = json.loads(subprocess.check_output(command, env=env, timeout=100))["members"]
    assert member["clientURLs"] == [etcd.url]
