"""Run the repair commands against a test cluster."""

import shutil
import subprocess
import sys
from pathlib import Path

from quorate.client import BlockingClient
from tests.support.oracle import Member, run

QUORATE = str(Path(sys.executable).parent / "quorate")
KINDS = ("quorate", "upstream")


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
