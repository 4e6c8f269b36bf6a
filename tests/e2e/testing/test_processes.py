"""Embedded members in programs that fork, exit or seed `random`."""

import sys

import pytest

from tests.support.oracle import run

FORK = """
import os
with EmbeddedMember() as member, member.client() as client:
    client.put("k", "v")
    (ready, tell), (wait, release) = os.pipe(), os.pipe()
    if not (child := os.fork()):
        os.close(release)
        member.close()
        os.close(tell)
        os.read(wait, 1)
        os._exit(0)
    os.close(tell)
    os.read(ready, 1)
    member.restart()
    print(client.get("k", timeout_s=30).value == b"v")
    os.close(release)
    os.waitpid(child, 0)
"""
EXIT = """
import atexit, os
cluster = EmbeddedCluster(1).start()
atexit.register(lambda: print(not os.path.exists(cluster.members[0].data_dir)))
atexit.register(cluster.close)
"""
SEED = """
import random
state = random.getstate()
with EmbeddedMember() as member, member.client() as client:
    client.put("k", "v")
print(random.getstate() == state)
"""


@pytest.mark.process
@pytest.mark.tier("ci")
@pytest.mark.parametrize("program", [FORK, EXIT, SEED], ids=["fork", "atexit", "random"])
def test_embedded_member_does_not_depend_on_process_state(program):
    done = run(sys.executable, "-c", f"from quorate.testing import EmbeddedCluster, EmbeddedMember{program}")
    assert done.stdout == "True\n", done.stderr
