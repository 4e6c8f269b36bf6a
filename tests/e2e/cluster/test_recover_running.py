"""`quorate recover` while the cluster still runs. tests/e2e/docs/test_standby.py covers mutual TLS."""

import json
import os
import socket
import subprocess

import pytest

from tests.support.cluster import cluster
from tests.support.oracle import QUORATE, run, running
from tests.support.ports import free_port
from tests.support.tiers import BOTH_KINDS

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

REFUSED, NOT_CHECKED = "the cluster is running and has a leader", "could not check whether the cluster still runs"
ROOT_USER = "--user=root:word"


@pytest.fixture(scope="module", params=BOTH_KINDS)
def made(request):
    """A cluster with authentication, whose first member is stopped."""
    with cluster([request.param] * 3, ["--bcrypt-cost=4"]) as started:
        started.wait_healthy()  # again, so that each member knows the others' client URLs
        started.members[0].stop()
        for command in ("user add root:word", "auth enable"):
            started.ctl(started.leader(), *command.split())
        yield started


@pytest.fixture
def copy(made, tmp_path):
    subprocess.run(["cp", "-a", made.members[0].data_dir, tmp_path / "copy"], check=True)
    return tmp_path / "copy"


def recover(data_dir, *flags, env=None):
    return run(*QUORATE, "recover", f"--data-dir={data_dir}", "--yes", "-wjson", *flags, env=env)


def warning_of(done):
    """Check that the recovery has succeeded, and return its warning."""
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["result"] == "recovered"
    return " ".join(done.stderr.split())


def test_any_registered_peer_url_is_refused_unless_forced(made, copy):
    before = os.listdir(copy / "member")
    for flags in ([], [f"--peer-urls={made.members[1].peer_url}"]):
        done = recover(copy, ROOT_USER, *flags)
        assert done.returncode == 1
        assert REFUSED in done.stderr
    assert os.listdir(copy / "member") == before
    assert warning_of(recover(copy, ROOT_USER, "--force")) == ""


def test_dry_run_report_and_new_peer_url_are_not_refused(copy):
    for flag in ("--dry-run", "--write-report=-"):
        done = run(*QUORATE, "recover", f"--data-dir={copy}", ROOT_USER, flag)
        assert (done.returncode, done.stderr) == (0, "")
    assert "a second cluster" in warning_of(recover(copy, ROOT_USER, f"--peer-urls=http://127.0.0.1:{free_port()}"))


@pytest.mark.parametrize(("flags", "reason"), [([], "user name is empty"), (["--cacert=lost.pem"], "open lost.pem")])
def test_recovery_continues_with_a_warning_if_it_cannot_ask(copy, flags, reason):
    warning = warning_of(recover(copy, *flags))
    assert NOT_CHECKED in warning
    assert reason in warning


def test_missing_password_is_not_prompted_for(copy):
    warning = warning_of(recover(copy, env={"ETCDCTL_USER": "root"}))
    assert "user name is empty" in warning
    assert "means that a member runs" in warning


def test_malformed_endpoint_does_not_skip_the_check(copy):
    assert REFUSED in recover(copy, ROOT_USER, "--endpoints=127.0.0.1:x").stderr


@pytest.mark.tier("release")
def test_member_without_quorum_hung_endpoint_and_other_cluster_do_not_prevent_a_recovery():
    with cluster(["quorate"] * 2) as two, running("quorate") as other, socket.create_server(("127.0.0.1", 0)) as hung:
        (survivor,), leader = two.followers(), two.leader()
        survivor.kill()
        env = {"ETCDCTL_ENDPOINTS": f"{leader.url},{other.url},http://127.0.0.1:{hung.getsockname()[1]}"}
        done = recover(survivor.data_dir, "--command-timeout=2s", f"--peer-urls={other.peer_url}", env=env)
        for text in (NOT_CHECKED, f"{leader.url}: ", f"{other.url}: belongs to another cluster", "i/o timeout"):
            assert text in warning_of(done)
