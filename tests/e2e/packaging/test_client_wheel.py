"""The client-only wheel works in an environment that has only protobuf installed."""

import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from quorate.testing import EmbeddedMember
from quorate.version import VERSION
from tests.support.oracle import ROOT

pytestmark = pytest.mark.tier("ci")

PROGRAM = """
import asyncio, importlib.util, sys
from quorate.client import BlockingClient, Client
from quorate.compat import etcd3

host, port = sys.argv[1].split(":")

async def read():
    async with Client(sys.argv[1]) as client:
        return (await client.get("k")).value

with BlockingClient(sys.argv[1]) as client:
    client.put("k", "v")
with etcd3.client(host, int(port)) as client:
    print(asyncio.run(read()), client.get("k")[0], importlib.util.find_spec("quorate.server"))
"""


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel, built in a copy of the tree, because setuptools writes into the source directory."""
    tree = tmp_path_factory.mktemp("tree")
    ignored = shutil.ignore_patterns("__pycache__", "*.so", "*.egg-info", "build")
    for name in ("src", "packaging"):
        shutil.copytree(ROOT / name, tree / name, ignore=ignored, symlinks=True)
    for name in ("LICENSE", "NOTICE"):
        shutil.copy(ROOT / name, tree)
    build = "from setuptools import build_meta; print(build_meta.build_wheel('.'))"
    subprocess.run([sys.executable, "-c", build], cwd=tree / "packaging" / "client", check=True, capture_output=True)
    return next((tree / "packaging" / "client").glob("*.whl"))


def test_client_wheel_works_with_only_protobuf_installed(wheel: Path, tmp_path: Path) -> None:
    assert wheel.name == f"quorate_client-{VERSION}-py3-none-any.whl"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "env"], check=True)
    packages = next((tmp_path / "env").glob("lib/python*/site-packages"))
    shutil.unpack_archive(wheel, packages, "zip")
    assert (packages / f"quorate_client-{VERSION}.dist-info/licenses/NOTICE").read_text() == (
        ROOT / "NOTICE"
    ).read_text()
    protobuf = find_spec("google")
    assert protobuf is not None
    assert protobuf.submodule_search_locations is not None
    (packages / "google").symlink_to(next(iter(protobuf.submodule_search_locations)))
    with EmbeddedMember() as member:
        command = [tmp_path / "env" / "bin" / "python", "-I", "-c", PROGRAM, member.endpoint]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert done.stdout == "b'v' b'v' None\n", done.stderr
    done = subprocess.run([command[0], "-I", "-m", "quorate"], capture_output=True, text=True, check=False, timeout=60)
    assert (done.returncode, done.stderr.count("\n"), "has no commands" in done.stderr) == (1, 1, True)


def test_every_module_of_the_client_wheel_can_be_imported(wheel: Path, tmp_path: Path) -> None:
    shutil.unpack_archive(wheel, tmp_path, "zip")
    modules = [".".join(each.relative_to(tmp_path).with_suffix("").parts) for each in tmp_path.rglob("[!_]*.py")]
    program = f"import {', '.join(modules)}, quorate.__main__; print(quorate.__path__[0])"
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.stdout == f"{tmp_path}/quorate\n", done.stderr
