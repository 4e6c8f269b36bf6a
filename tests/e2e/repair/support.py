"""Run the repair commands against a test cluster, while a client keeps writing."""

from __future__ import annotations

import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from quorate.client.errors import EtcdError
from tests.support.cluster import Cluster
from tests.support.oracle import Member, run

QUORATE = str(Path(sys.executable).parent / "quorate")
SLOW_UPSTREAM = pytest.param("upstream", marks=[pytest.mark.oracle, pytest.mark.slow])
KINDS = [pytest.param("quorate", marks=pytest.mark.long), SLOW_UPSTREAM]
SLOW_KINDS = [pytest.param("quorate", marks=pytest.mark.slow), SLOW_UPSTREAM]


def quorate(contact: Member, *words: str, status: int = 0) -> subprocess.CompletedProcess[str]:
    done = run(QUORATE, *words, f"--endpoints={contact.url}", timeout=120)
    print(f"$ quorate {' '.join(words)}\n{done.stdout}{done.stderr}")
    assert done.returncode == status
    return done


def start_with(member: Member, printed: str) -> None:
    """Start a member with an empty data directory and the settings that `quorate member replace` printed."""
    settings = {name: value.strip('"') for name, _, value in [line.partition("=") for line in printed.splitlines()]}
    assert settings.pop("ETCD_NAME") == member.name
    assert settings.pop("ETCD_INITIAL_ADVERTISE_PEER_URLS") == member.peer_url
    member.kill()
    shutil.rmtree(member.data_dir, ignore_errors=True)
    member.initial_cluster = settings["ETCD_INITIAL_CLUSTER"]
    member.initial_cluster_state = settings["ETCD_INITIAL_CLUSTER_STATE"]
    member.start(wait=False)


def listed(contact: Member) -> dict[str, tuple[int, bool]]:
    """Return each member's ID and whether it is a learner, by peer URL."""
    with BlockingClient(contact.endpoint, timeout_s=20) as client:
        return {each.peerURLs[0]: (each.ID, each.isLearner) for each in client.members()}


@contextmanager
def writing(made: Cluster) -> Iterator[None]:
    """Keep writing keys during a `with` block, then check that every running member has every acknowledged write."""
    acknowledged: set[bytes] = set()
    stop = threading.Event()

    def write() -> None:
        with BlockingClient([each.endpoint for each in made.members], timeout_s=1) as client:
            for number in count():
                with suppress(EtcdError):
                    client.put(key := b"w/%d" % number, "x")
                    acknowledged.add(key)
                if stop.wait(0.05):
                    return

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert acknowledged
    for member in made.running():
        with BlockingClient(member.endpoint, timeout_s=20) as client:
            assert acknowledged <= {each.key for each in client.range("w/", prefix=True, keys_only=True).kvs}
