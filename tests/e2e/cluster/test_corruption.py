"""In a mixed cluster, a member whose database was modified on disk refuses to start or gets a corruption alarm."""

from __future__ import annotations

import pytest

from quorate.interfaces import NullLog
from quorate.proto.kv_pb2 import KeyValue
from quorate.runtime.disk import OsDisk
from quorate.storage.backend import Backend, BackendOptions
from quorate.storage.schema import KEY
from tests.support.cluster import CommandError, cluster
from tests.support.fakes.loop import member_loop
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.oracle]

INITIAL_CHECK = "--feature-gates=InitialCorruptCheck=true"
PERIODIC_CHECK = "--corrupt-check-time=1s"


def tamper(member: Member, key: bytes) -> None:
    """Change the value of a key in a stopped member's database."""
    loop = member_loop()
    backend = Backend(loop, OsDisk(), f"{member.data_dir}/member/snap/db", NullLog(), BackendOptions())
    changed = 0
    for revision, record in backend.range(KEY, b"", b"\xff" * 18):
        pair = KeyValue.FromString(record)
        if pair.key == key:
            pair.value = b"tampered"
            backend.put(KEY, revision, pair.SerializeToString())
            changed += 1
    assert changed == 1
    done: list[bool] = []
    backend.commit(lambda: done.append(True))
    loop.run_until(lambda: bool(done))
    backend.close()


def test_modified_database_fails_initial_check_and_raises_corrupt_alarm() -> None:
    with cluster(["quorate", "quorate", "upstream"], [INITIAL_CHECK, PERIODIC_CHECK]) as made:
        corrupted = made.members[1]
        made.puts(made.members[0], [f"k{number}" for number in range(20)])
        made.agree()
        corrupted.stop()
        corrupted.start()
        assert "initial corruption checking passed; no corruption" in corrupted.log_tail(100_000)
        corrupted.stop()
        tamper(corrupted, b"k7")
        with pytest.raises(RuntimeError, match="found data inconsistency with peers"):
            corrupted.start()
        corrupted.stop()
        assert corrupted.log_tail(100_000).count("found different hash values from remote peer") == 2
        corrupted.flags.remove(INITIAL_CHECK)
        leader = made.members[0]
        made.move_leader(leader)
        # Do not wait for the member to become healthy: once the CORRUPT alarm is raised, its health check fails.
        corrupted.start(wait=False)
        corrupted_id = made.id_of(corrupted)
        until(lambda: "CORRUPT" in made.ctl(leader, "alarm", "list"))
        assert "same compact revision then hashes must match" in leader.log_tail(100_000)
        # Compare word by word, because etcdctl separates the fields with one or two spaces, depending on its build.
        assert made.ctl(leader, "alarm", "list").split() == [f"memberID:{int(corrupted_id, 16)}", "alarm:CORRUPT"]
        for member in made.members:
            with pytest.raises(CommandError, match="etcdserver: corrupt cluster"):
                made.ctl(member, "put", "k", "v")
