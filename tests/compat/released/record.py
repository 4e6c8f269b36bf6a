"""Record what a released commit writes to disk, for test_data.py. Run it once for each release:

    PYTHONPATH=src .venv/bin/python -m tests.compat.released.record COMMIT

data/COMMIT.tar.xz then holds the data directories `stopped` and `killed`, `snapshot.db`, and `state.json`, which is
what that commit's member returned to a client.
"""

import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

from google.protobuf.json_format import MessageToDict

from quorate.client import BlockingClient, ops
from quorate.proto import rpc_pb2 as pb
from tests.support.oracle import ROOT, Member
from tests.support.rpc import Client

DATA = Path(__file__).with_name("data")
COMPACTED = 30


def fill(endpoint: str) -> None:
    """Write an example of every kind of data that a member stores."""
    with BlockingClient(endpoint, timeout_s=30) as client:
        for number in range(60):
            client.put(f"/pods/{number % 3}/{number % 40}", bytes([number]) * number * 4)
        client.compact(COMPACTED, physical=True)
        client.put(b"\x00\xff binary", "größe")
        client.put("/overflow-pages", "x" * 20_000)
        client.delete("/pods/1/", prefix=True)
        client.txn([], [ops.put("/txn", "v"), ops.delete("/pods/0/0")], [])
    with Client(endpoint) as rpc:
        for lease in (1, 2):
            rpc.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=3600 * lease))
        rpc.call("KV/Put", pb.PutRequest(key=b"/leased", value=b"v", lease=1))
        for name in ("root", "reader"):
            rpc.call("Auth/RoleAdd", pb.AuthRoleAddRequest(name=name))
            rpc.call("Auth/UserAdd", pb.AuthUserAddRequest(name=name, password="secret"))
            rpc.call("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name))
        permission = {"key": b"/pods/", "range_end": b"/pods0"}
        rpc.call("Auth/RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name="reader", perm=permission))
        rpc.call("Auth/AuthEnable", pb.AuthEnableRequest())


def as_root(rpc: Client) -> list[tuple[str, str]]:
    """Return the gRPC metadata that authenticates a call as the root user."""
    return [("token", rpc.call("Auth/Authenticate", pb.AuthenticateRequest(name="root", password="secret")).token)]


def state(endpoint: str) -> dict[str, Any]:
    """Return what clients can read: keys, history, hash, leases, users and roles."""
    with Client(endpoint) as rpc:
        metadata = as_root(rpc)

        def call(method: str, request: Any) -> dict[str, Any]:
            response = MessageToDict(rpc.call(method, request, metadata=metadata))
            return {**response, "header": response["header"].get("revision"), "TTL": None}

        return {
            "keys": call("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0")),
            "history": call("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0", revision=COMPACTED)),
            "hash": call("Maintenance/HashKV", pb.HashKVRequest()),
            "leases": [call("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=each, keys=True)) for each in (1, 2)],
            "auth": call("Auth/AuthStatus", pb.AuthStatusRequest()),
            "user": call("Auth/UserGet", pb.AuthUserGetRequest(name="reader")),
            "role": call("Auth/RoleGet", pb.AuthRoleGetRequest(role="reader")),
        }


def record(commit: str, scratch: Path) -> None:
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(["git", "archive", commit, "src"], cwd=ROOT))) as tar:
        tar.extractall(scratch, filter="data")
    out = scratch / "out"
    out.mkdir()
    os.environ.pop("QUORATE_ETCD", None)
    os.environ["QUORATE_PATH"] = str(scratch / "src")
    # A long backend batch interval delays database commits, so that the last writes are only in the WAL when the member
    # is killed.
    member = Member(
        "quorate", str(out / "stopped"), ["--snapshot-count=40", "--bcrypt-cost=4", "--backend-batch-interval=1h"]
    )
    try:
        member.start()
        fill(member.endpoint)
        with Client(member.endpoint) as rpc:
            rpc.call("KV/Put", pb.PutRequest(key=b"/last", value=b"v"), metadata=as_root(rpc))
        member.kill()
        shutil.copytree(out / "stopped", out / "killed")
        member.start()
        (out / "state.json").write_text(json.dumps(state(member.endpoint), indent=1))
        etcdctl = [
            sys.executable,
            "-m",
            "quorate.cli.etcdctl.main",
            f"--endpoints={member.endpoint}",
            "--user=root:secret",
        ]
        subprocess.run(
            [*etcdctl, "snapshot", "save", out / "snapshot.db"], env={"PYTHONPATH": scratch / "src"}, check=True
        )
        member.stop()
        with tarfile.open(DATA / f"{commit}.tar.xz", "w:xz") as tar:
            for path in sorted(out.iterdir()):
                tar.add(path, path.name, filter=lambda info: info.replace(uid=0, gid=0, uname="", gname="", deep=False))
    finally:
        member.close()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        record(sys.argv[1], Path(folder))
