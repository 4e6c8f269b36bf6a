"""The package refuses to load among the files of another distribution, and prints a command that removes them."""

import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from base64 import urlsafe_b64encode
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest

from tests.support.oracle import ROOT

CLIENT = {f"quorate/{name}": (ROOT / "src/quorate" / name).read_text() for name in ("__init__.py", "_cleanup.py")} | {
    "quorate/version.py": "VERSION = '2.0'",
    "quorate/errors.py": "print('new')",
}
COMMAND = "../../../bin/etcd"
SERVER = CLIENT | {"quorate/server.py": "", "quorate/http/__init__.py": "", COMMAND: "new"}
OLD_CLIENT = {"quorate/__init__.py": "", "quorate/version.py": "VERSION = '0.4.0'", "quorate/errors.py": "print('old')"}
OLD_SERVER = OLD_CLIENT | {
    f"quorate/errors{EXTENSION_SUFFIXES[0]}": "shadows errors.py",
    "quorate/server/__init__.py": "shadows = 'server.py'",
    "quorate/server/deep/module.py": "",
    COMMAND: "old",
}
UNRELATED = {"quorate/__init__.py": "", "quorate/council.py": "", "../../../bin/council": ""}


class Environment:
    """A virtual environment without pip. Its path needs quoting in a shell."""

    def __init__(self, folder: Path) -> None:
        self.root = folder / "an 'env'"
        subprocess.run([sys.executable, "-m", "venv", "--without-pip", self.root], check=True)
        self.site = Path(sysconfig.get_path("purelib", "venv", {"base": self.root}))

    def install(self, distribution: str, files: dict[str, str]) -> None:
        """Overwrite and record files, as installers do."""
        files = files | {f"{distribution}.dist-info/METADATA": ""}
        record = f"{distribution}.dist-info/RECORD,,\n"
        for name, text in files.items():
            (self.site / name).parent.mkdir(parents=True, exist_ok=True)
            (self.site / name).write_text(text)
            digest = urlsafe_b64encode(hashlib.sha256(text.encode()).digest()).decode().rstrip("=")
            record += f"{name},sha256={digest},{len(text)}\n"
        (self.site / f"{distribution}.dist-info/RECORD").write_text(record)

    def load(self, path: Path | str = "") -> subprocess.CompletedProcess[str]:
        command = [self.root / "bin/python", "-B", "-c", "import quorate.errors"]
        return subprocess.run(command, env={"PYTHONPATH": str(path)}, capture_output=True, text=True, check=False)

    def paste(self) -> subprocess.CompletedProcess[str]:
        """Run the last line of the refusal in a shell."""
        refused = self.load()
        assert (refused.returncode, refused.stdout, "files are mixed" in refused.stderr) == (1, "", True)
        return subprocess.run(refused.stderr.splitlines()[-1], shell=True, capture_output=True, text=True, check=False)

    def contents(self) -> dict[str, bytes | None]:
        paths = [*self.site.rglob("*"), *self.root.glob("bin/etcd"), *self.root.glob("bin/council")]
        return {os.path.relpath(path, self.site): path.read_bytes() if path.is_file() else None for path in paths}


@pytest.fixture
def env(tmp_path: Path) -> Environment:
    return Environment(tmp_path)


@pytest.mark.tier("ci")
@pytest.mark.parametrize(("new", "files"), [("quorate_etcd-2.0", SERVER), ("quorate_client-2.0", CLIENT)])
@pytest.mark.parametrize(
    "old",
    [
        {"quorate-0.4.0": OLD_SERVER},
        {"quorate-2.0": OLD_SERVER},
        {"quorate-0.4.0": OLD_SERVER, "quorate_client-0.4.0": OLD_CLIENT},
        {"quorate-0.1.1": UNRELATED},
    ],
    ids=" ".join,
)
def test_printed_command_leaves_the_files_of_a_fresh_installation(
    env: Environment, tmp_path: Path, old: dict[str, dict[str, str]], new: str, files: dict[str, str]
) -> None:
    for distribution, old_files in old.items():
        env.install(distribution, old_files)
    if new.startswith("quorate_client"):  # an installer does remove the previous version of the same name
        shutil.rmtree(env.site / "quorate_client-0.4.0.dist-info", ignore_errors=True)
    env.install(new, files)
    assert env.paste().returncode == 0
    fresh = Environment(tmp_path / "fresh")
    fresh.install(new, files)
    assert env.contents() == fresh.contents()
    assert env.load().stdout == "new\n"


def test_client_over_another_version_of_the_server_is_refused(env: Environment) -> None:
    env.install("quorate_etcd-1.0", OLD_SERVER)
    env.install("quorate_client-2.0", CLIENT)
    refusal = env.load().stderr
    assert "quorate-client 2.0 overwrote quorate-etcd 1.0" in refusal
    assert "If you need the server" in refusal
    assert env.paste().stdout == "quorate: removed quorate-etcd 1.0\n"


@pytest.mark.parametrize("copied", range(1, len(CLIENT) + 1))
@pytest.mark.parametrize("old_client", [False, True])
def test_interrupted_installation_is_refused_until_repeated(env: Environment, copied: int, old_client: bool) -> None:
    env.install("quorate-0.4.0", OLD_CLIENT)
    if old_client:
        env.install("quorate_client-0.4.0", OLD_CLIENT)
    env.install("quorate_etcd-2.0", dict(list(CLIENT.items())[:copied]))
    shutil.rmtree(env.site / "quorate_etcd-2.0.dist-info")
    assert "has not finished; install the new version again" in env.load().stderr
    env.install("quorate_etcd-2.0", SERVER)
    env.paste()
    assert env.load().stdout == "new\n"


def test_unrecorded_bytecode_does_not_keep_a_removed_package_importable(env: Environment) -> None:
    env.install("quorate-0.4.0", OLD_SERVER)
    subprocess.run([env.root / "bin/python", "-I", "-c", "import quorate.server.deep.module"], check=True)
    assert list(env.site.glob("quorate/server/deep/__pycache__/*"))
    env.install("quorate_etcd-2.0", SERVER)
    env.paste()
    assert not (env.site / "quorate/server").exists()


def test_command_of_another_program_is_kept(env: Environment) -> None:
    env.install("quorate-0.4.0", OLD_SERVER)
    (env.site / COMMAND).write_text("upstream")
    env.install("quorate_client-2.0", CLIENT)
    assert env.paste().returncode == 0
    assert (env.site / COMMAND).read_text() == "upstream"


def test_nothing_is_removed_if_the_new_version_is_partly_overwritten(env: Environment) -> None:
    env.install("quorate_etcd-2.0", SERVER)
    env.install("quorate-0.4.0", OLD_SERVER | {"quorate/http/__init__.py": "old = 1"})
    env.install("quorate_client-2.0", CLIENT)
    before = env.contents()
    done = env.paste()
    assert (done.returncode, "http/__init__.py is missing or changed" in done.stderr) == (1, True)
    assert env.contents() == before


@pytest.mark.parametrize(
    ("other", "files"),
    [("quorate_client-2.0", CLIENT), ("quorate_plugin-1.0", {}), ("quorate_etcd-1.0", {})],
    ids=["the client of the same version", "another name", "metadata left by pip --target"],
)
def test_package_loads_beside(env: Environment, other: str, files: dict[str, str]) -> None:
    env.install(other, files)
    env.install("quorate_etcd-2.0", SERVER)
    assert env.load().stdout == "new\n"


@pytest.mark.parametrize("path", ["src", "src.zip"])
def test_source_tree_and_zip_file_load_beside_an_installed_release(env: Environment, tmp_path: Path, path: str) -> None:
    env.install("quorate-0.4.0", OLD_SERVER)
    with zipfile.ZipFile(tmp_path / "src.zip", "w") as archive:
        for name, text in (CLIENT | {"quorate.egg-info/PKG-INFO": "", "quorate_etcd.egg-info/PKG-INFO": ""}).items():
            archive.writestr(name, text)
        archive.extractall(tmp_path / "src")
    assert env.load(tmp_path / path).stdout == "new\n"
