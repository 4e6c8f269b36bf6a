"""The client and the fixtures in tests that freeze time or fake the file system, and after a member has failed."""

import inspect
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

import quorate_pytest
from quorate.testing import EmbeddedCluster, EmbeddedMember, member
from tests.support.oracle import ROOT, environment

# The first test imports quorate, and starts the member, while time is frozen.
FROZEN = """
import asyncio, sys, threading, time
import freezegun, pytest, time_machine

def check_timers(etcd):
    from quorate.compat import etcd3

    called = threading.Event()
    async def on_change(_):
        await asyncio.sleep(0.01)
        called.set()

    with etcd.client(timeout_s=20) as client, client.lock("job", ttl_s=3) as lock, client.watch("k") as watcher:
        client.put("k", "v", lease=client.lease_grant(4).ID)
        with client.mirror("k", on_change=on_change):
            assert called.is_set()
        watcher.next(20)
        with pytest.raises(TimeoutError, match="^still waiting"):
            watcher.next(0.1)
        with etcd3.client("127.0.0.1", etcd.client_port) as old, old.lock("old"):
            assert not old.lock("old").acquire(0.1)
        assert watcher.next(20).events[0].kv.value == b""  # the member has expired the lease
        assert lock.held and client.get(lock.key)

def test_frozen_before_the_import(request):
    assert "quorate.client" not in sys.modules
    with {freeze}:
        check_timers(request.getfixturevalue("etcd"))

def test_frozen_while_running(etcd):
    with {freeze}:
        check_timers(etcd)

def test_keepalive_pings_detect_a_silent_member(etcd):
    resume = threading.Event()
    with {freeze}, etcd.client(keepalive_s=0.5, keepalive_timeout_s=0.5) as client:
        client.get("k")
        etcd._thread.loop.aio.call_soon_threadsafe(resume.wait, 60)
        try:
            with pytest.raises(Exception) as raised:
                client.put("k", "v", timeout_s=15)
        finally:
            resume.set()
        assert not isinstance(raised.value, TimeoutError)
"""
TRAVEL = "time_machine.travel(1704067200, tick=False)"
FAKE_FILES = """
import os, time

def check_member_works(etcd):
    assert not os.path.exists(etcd.data_dir)
    with etcd.client(timeout_s=20) as client:
        for _ in range(30):  # long enough for the member to check its files
            client.put("k", "v")
            time.sleep(0.1)
        client.defragment()
        assert client.snapshot("/fake.db") == os.path.getsize("/fake.db")

def test_member_keeps_its_files(etcd, fs):
    check_member_works(etcd)
    etcd._thread.loop.aio.call_soon_threadsafe(etcd._thread.loop.fatal, OSError("injected"))
    assert etcd._thread._stopped.wait(30)

def test_member_is_replaced_while_the_files_are_fake(fs, etcd):
    check_member_works(etcd)

def test_next_test_has_real_files(etcd_client, etcd):
    etcd_client.put("k", "v")
    assert os.path.exists(etcd.data_dir)
"""


def check_tests(folder: Path, text: str) -> None:
    """Run three tests in a pytest process of their own."""
    (folder / "test_it.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "quorate_pytest", "-p", "pyfakefs.pytest_plugin"]
    env = environment({"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"})
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "3 passed" in done.stdout


@pytest.mark.tier("release")
@pytest.mark.parametrize("freeze", ['freezegun.freeze_time("2024-01-01")', TRAVEL], ids=["freezegun", "time-machine"])
def test_timers_of_client_and_member_run_while_time_is_frozen(tmp_path: Path, freeze: str) -> None:
    check_tests(tmp_path, FROZEN.format(freeze=freeze))


@pytest.mark.tier("release")
def test_timers_run_under_time_machine_2(tmp_path: Path) -> None:
    folder = ROOT / ".venv/time-machine-2"
    if not folder.exists():
        pytest.skip("time-machine 2 is not installed; `make check` does it")
    opening = f"import sys\nsys.path.insert(0, {str(folder)!r})"
    ending = f"assert time_machine.__file__.startswith({str(folder)!r})"
    check_tests(tmp_path, opening + FROZEN.format(freeze=TRAVEL) + ending)


@pytest.mark.tier("release")
def test_fixture_works_with_a_fake_file_system(tmp_path: Path) -> None:
    check_tests(tmp_path, FAKE_FILES)


def crash(etcd: EmbeddedMember) -> None:
    assert etcd._thread is not None
    etcd._thread.loop.aio.call_soon_threadsafe(etcd._thread.loop.fatal, OSError("injected"))
    assert etcd._thread._stopped.wait(30)


def corrupt(etcd: EmbeddedMember) -> None:
    etcd.stop()
    for path in Path(etcd.data_dir).glob("member/wal/*.wal"):
        path.write_bytes(b"\xff" * 4096)


def enable_auth(etcd: EmbeddedMember) -> None:
    with etcd.client(timeout_s=30) as client:
        client.user_add("root", no_password=True)
        client.user_grant_role("root", "root")
        client.auth_enable()


def delete_files(etcd: EmbeddedMember) -> None:
    crash(etcd)
    shutil.rmtree(Path(etcd.data_dir).parent)


def check_cleared(etcd: EmbeddedMember | EmbeddedCluster) -> None:
    etcd.clear()
    with etcd.client(timeout_s=30) as client:
        client.put("k", "v")
        assert client.range("", prefix=True).count == 1


@pytest.mark.parametrize("fail", [crash, corrupt, delete_files])
def test_clear_replaces_a_failed_temporary_member(fail: Callable[[EmbeddedMember], None]) -> None:
    with EmbeddedMember() as etcd:
        fail(etcd)
        check_cleared(etcd)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("fail", [crash, corrupt, enable_auth])
def test_clear_replaces_a_temporary_cluster_with_a_failed_member(fail: Callable[[EmbeddedMember], None]) -> None:
    with EmbeddedCluster() as cluster:
        fail(cluster.members[0])
        check_cleared(cluster)


def test_clear_moves_a_temporary_member_whose_port_was_taken() -> None:
    with EmbeddedMember() as etcd:
        etcd.stop()
        with socket.create_server(("127.0.0.1", etcd.client_port)):
            check_cleared(etcd)


@pytest.mark.tier("release")
def test_clear_replaces_a_temporary_member_that_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member, "STOP_S", 0.1)
    resume = threading.Event()
    with EmbeddedMember() as etcd:
        hung = etcd._thread
        assert hung is not None
        hung.loop.aio.call_soon_threadsafe(resume.wait, 60)
        try:
            check_cleared(etcd)
        finally:
            resume.set()
            hung.stop()


def test_clear_never_deletes_a_given_data_directory(tmp_path: Path) -> None:
    with EmbeddedMember(tmp_path / "data", fsync=False) as etcd:
        enable_auth(etcd)
        with pytest.raises(RuntimeError, match="authentication is enabled"):
            etcd.clear()
        assert (tmp_path / "data/member").exists()


LAZY_NAMES = """
import sys
from unittest import mock
import quorate.client, quorate.compat.etcd3, quorate.testing

with mock.patch("quorate.testing.member.EmbeddedMember"):
    quorate.testing.EmbeddedMember
with quorate.testing.EmbeddedMember(quota_backend_bytes="100000000") as etcd, etcd.client() as client:
    assert client.put("k", "v").header.revision == 2
loaded = set(sys.modules)
for name in loaded:
    if name.startswith("quorate"):
        for attribute in dir(sys.modules[name]):  # as freezegun does
            getattr(sys.modules[name], attribute)
print(*[name for name in sys.modules.keys() - loaded if name.partition(".")[0] not in sys.stdlib_module_names])
"""


def test_lazy_names_keep_no_mock_and_load_no_module_that_uses_files() -> None:
    """A lazy name would keep a module that was loaded under pyfakefs, with its fake `os`."""
    loaded = subprocess.check_output([sys.executable, "-c", LAZY_NAMES], env=environment(), text=True, timeout=60)
    assert set(loaded.split()) <= {"quorate.base.goescape", "quorate.cli.framework.usage"}


def test_annotations_of_the_fixtures_can_be_evaluated_as_pytest_8_does() -> None:
    assert inspect.signature(quorate_pytest.etcd_client.__wrapped__).parameters.keys() == {"etcd"}
