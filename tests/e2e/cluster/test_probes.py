"""/livez on the metrics port succeeds through a member's whole life, and /readyz says why the member is not ready."""

import fcntl
import shutil
import signal
import threading
from contextlib import closing, contextmanager

import pytest

from quorate.client import BlockingClient, EtcdError
from tests.e2e.cluster.automatic import automatic, probe, remove, wait_until_ready
from tests.support.cluster import cluster
from tests.support.oracle import QUORATE, Member, run
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@contextmanager
def always_alive(member):
    """Start a member, yield its metrics URL, and check that no liveness probe fails after the first has succeeded."""
    url, done, answers = f"http://127.0.0.1:{free_port()}", threading.Event(), set()
    member.flags.append(f"--listen-metrics-urls={url}")
    member.start(wait=False)
    until(lambda: probe(f"{url}/livez") == "ok\n", 30, member.log_tail)

    def poll():
        while not done.wait(0.002):
            answers.add(probe(f"{url}/livez"))

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield url
    finally:
        done.set()
        thread.join()
    assert answers == {"ok\n"}


def test_member_is_alive_while_opening_its_database_blocks():
    with cluster(["quorate"]) as made:
        (member,) = made.members
        member.stop()
        with open(f"{member.data_dir}/member/snap/db", "rb") as database:
            fcntl.flock(database, fcntl.LOCK_EX)
            with always_alive(member) as url:
                until(lambda: "loading its data" in probe(f"{url}/readyz"))
                for path in ("/readyz", "/health", "/health?serializable=false"):
                    assert probe(url + path).startswith("503 ")
                assert probe(f"{url}/health?exclude=NOSPACE&serializable=true").startswith('{"health":"true"')
                fcntl.flock(database, fcntl.LOCK_UN)
                until(lambda: probe(f"{url}/readyz") == "ok\n", 30)
                assert all("etcd_server_has_leader 1" in probe(f"{url}/metrics") for _ in range(10))


@pytest.mark.tier("release")
def test_member_is_alive_from_waiting_for_peers_until_after_its_removal():
    with automatic() as made, always_alive(made.members[0]) as url:
        member, *others = made.members
        until(lambda: "does not respond" in probe(f"{url}/readyz"))
        for other in others:
            other.start(wait=False)
        wait_until_ready(made)
        assert probe(f"{url}/readyz") == "ok\n"
        remove(made, member, others[0])
        assert "it was removed from its cluster; to join again" in probe(f"{url}/readyz")


@pytest.mark.tier("release")
def test_a_sole_voter_whose_directory_is_deleted_stays_alive_for_a_snapshot(tmp_path):
    (tmp_path / "password").write_text("secret")
    flags = [f"--initial-root-password-file={tmp_path}/password", "--bcrypt-cost=4"]
    with closing(Member("quorate", flags=flags)) as member:
        with always_alive(member) as url:
            until(lambda: probe(f"{url}/readyz") == "ok\n", 30, member.log_tail)
            with BlockingClient(member.endpoint, user="root", password="secret") as client:
                client.put("key", "the only copy")
            shutil.rmtree(member.data_dir)
            until(lambda: "was deleted or moved" in probe(f"{url}/readyz"), 30, member.log_tail)
            with BlockingClient(member.endpoint, user="root", password="secret") as client:
                with pytest.raises(EtcdError, match="snapshot save"):
                    client.put("key", "lost")
                client.snapshot(tmp_path / "saved.db")
            doctor = run(*QUORATE, "doctor", f"--endpoints={member.url}", "--user=root:secret")
            assert f"the data directory of {member.name} was deleted or moved" in doctor.stdout
        assert b"the only copy" in (tmp_path / "saved.db").read_bytes()
        assert member.stop() == -signal.SIGTERM
