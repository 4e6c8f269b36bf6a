"""Runs the compose procedures of docs/deploy/containers.md as they are written."""

import re
import shutil
from pathlib import Path

import pytest

from tests.containers.shell import sh
from tests.e2e.deploy.files import DEPLOY, services
from tests.e2e.deploy.page import commands, healthy
from tests.e2e.docs.samples import assert_sample
from tests.support.oracle import ROOT, upstream_binary
from tests.support.waiting import until

MEMBERS = list(services())


@pytest.fixture(autouse=True)
def folder(containers: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(shutil.copytree(DEPLOY / "compose", tmp_path / "my checkout/compose"))


def edit(old: str, new: str) -> None:
    file = Path("compose.yaml")
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def start() -> None:
    _, up = commands("Containers", "deploy/containers.md")  # the sandbox has built the image
    printed = sh(f"exec 2>&1\n{up}")
    assert_sample(printed, "Containers", "deploy/containers.md")
    assert healthy(printed) == [f"https://{member}:2379" for member in MEMBERS]
    sh("".join(commands("Enable authentication")).replace("etcdctl", "podman exec etcd1 etcdctl"))
    sh("podman exec etcd1 etcdctl put first value")


def recreate() -> None:
    (script,) = commands("Change a setting or the image", "deploy/containers.md")
    assert healthy(sh(f"exec 2>&1\n{script}")) == [f"https://{member}:2379" for member in MEMBERS]


def assert_keys(*keys: str) -> None:
    for member in MEMBERS:
        assert sh(f"podman exec {member} etcdctl get --prefix --keys-only ''").split() == list(keys)


def test_start_connect_roll_back_and_migrate(tmp_path: Path) -> None:
    start()
    sh("podman healthcheck run etcd2")
    (connect,) = commands("Connect from the host", "deploy/containers.md")
    sh(f"HOME={tmp_path} PATH={Path(upstream_binary('etcdctl')).parent}:$PATH\n{connect}")
    shutil.copy(ROOT / ".gitignore", "..")
    assert sh("git init -q ..; git ls-files --others --exclude-standard") == "compose.yaml"

    edit("image: quorate", "image: upstream-etcd")
    recreate()
    assert all("Go Version" in sh(f"podman exec {member} etcd --version") for member in MEMBERS)
    sh("podman exec etcd1 sh -ec 'etcdctl put second value; etcdctl defrag --cluster'")  # this creates new files
    assert_keys("first", "second")
    edit("image: upstream-etcd", "image: quorate")
    recreate()
    assert_keys("first", "second")


@pytest.mark.parametrize("layout", ["", "ETCD_DATA_DIR: /var/lib/etcd"], ids=["new", "released"])
def test_turn_on_backups_and_restore(layout: str) -> None:
    def histories() -> int:
        return sh("podman exec etcd1 quorate backup list /archive || true").count("\nrestorable")

    edit("&settings\n", f"&settings\n  {layout}\n")
    start()
    edit(f"&settings\n  {layout}\n", "&settings\n")
    printed = sh('podman run --rm --user=0 -v "$PWD:/here" quorate quorate backup keygen /here/backup.key')
    sh("install -d -o 10001 archive")
    edit("    volumes:\n", "    volumes:\n      - ./archive:/archive\n")
    edit("#ETCD_BACKUP_URL: s3://BUCKET/etcd", "ETCD_BACKUP_URL: /archive")
    edit("#ETCD_BACKUP_RECIPIENT: age1...", "ETCD_BACKUP_RECIPIENT: " + re.findall(r"age1\w+", printed)[0])
    recreate()
    until(lambda: histories() == 1, 120)

    printed = sh("".join(commands("Restore the containers", "deploy/containers.md")))
    assert_sample(printed, "Restore the containers", "deploy/containers.md")
    clusters = re.findall(r"for cluster (\w+)", printed)
    assert clusters == [clusters[0]] * 3
    assert_keys("first")
    for member in MEMBERS:
        assert f'"cluster_id":{int(clusters[0], 16)}' in sh(f"podman exec {member} etcdctl get first -w json")
        assert sh(f"podman exec {member} ls") == f"{member}.etcd"
    until(lambda: histories() == 2, 120)
