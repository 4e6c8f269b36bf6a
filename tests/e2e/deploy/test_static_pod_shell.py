"""Which processes the operator shell of a static pod takes for its member. tests/cluster runs it with a kubelet."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.support.oracle import ROOT, run

PEER = "--initial-advertise-peer-urls"
STOP = """
unshare() { false; }
. "$0"
MANIFESTS=$PWD NAME=$1 PEER_URL=https://[::1]:2380 API_SERVER=
read_manifests() { true; }
wait_until() { "${@:2}"; }
stop_member
"""


@pytest.mark.parametrize(
    ("command", "waits"),
    [
        (f"etcd {PEER}=https://[::1]:2380 --key-file=k --name=NODE --snapshot-count=1", True),
        (f"python /opt/quorate/libexec/etcd -name=NODE {PEER}=https://[::1]:2380", True),
        (f"etcd --name=NODE {PEER}=https://before-an-edit:2380", True),
        (f"etcd --name=NODE {PEER}=https://[::1]:23801", False),
        (f"etcd {PEER}=https://[::1]:2380 --name=NODE-events", False),
        ("cloud-node-manager --node-name=NODE", False),
        ("agent --name=NODE", False),
    ],
)
def test_stop_member_waits_only_for_its_member(command: str, waits: bool, tmp_path: Path) -> None:
    name = f"node{os.getpid()}"
    words = ["sh", "-c", "echo; read line", *command.replace("NODE", name).split()]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        done = run("bash", "-c", STOP, f"{ROOT}/deploy/kubernetes/operator.sh", name, cwd=tmp_path)
    assert (done.returncode, done.stdout) == ((1, f"{process.pid}\n") if waits else (0, "")), done.stderr
