"""Members that were restored to different cluster IDs say why they form no cluster."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from tests.e2e.backup.harness import member_flags
from tests.support.cluster import Cluster
from tests.support.oracle import QUORATE, QUORATE_ETCDUTL, Member, run, running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

CAUSE = "the members were restored from different files, with different programs"


def test_log_and_doctor_name_different_files_and_programs_until_the_member_is_restored_again(tmp_path: Path) -> None:
    def restore(member: Member, name: str, *flags: str) -> None:
        shutil.rmtree(member.data_dir, ignore_errors=True)
        words = ["snapshot", "restore", f"{tmp_path}/{name}", *member_flags(member), *flags]
        run(*QUORATE_ETCDUTL, *words).check_returncode()
        member.start(wait=False)

    def doctor() -> str:
        done = run(*QUORATE, "doctor", f"--endpoints={','.join(each.endpoint for each in made.members)}")
        return done.stdout + done.stderr

    with running("quorate") as original, BlockingClient(original.endpoint, timeout_s=30) as client:
        for name in ("old", "new"):
            client.put("key", name)
            client.snapshot(tmp_path / name)
    with closing(Cluster(["quorate"] * 3)) as made:
        first, second, third = made.members
        for member in made.members:
            member.initial_cluster = made.initial_cluster()
        restore(first, "new")
        restore(second, "old")
        restore(third, "new", "--bump-revision=0")  # the IDs that upstream's etcdutl gives
        for member in made.members:
            member.wait_for_log(CAUSE)
        until(lambda: " ".join(doctor().split()).count(CAUSE) == 3, 60, doctor)

        second.stop()
        restore(second, "new")
        first.wait_healthy(60)
        with BlockingClient(first.endpoint, timeout_s=30) as client:
            assert client.range("key").kvs[0].value == b"new"
        until(lambda: " ".join(doctor().split()).count(CAUSE) == 1, 60, doctor)
