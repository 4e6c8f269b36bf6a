"""A member whose WAL directory is a symlink."""

from pathlib import Path

import pytest

from tests.support.oracle import running

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


def test_link_into_a_missing_volume_is_named_and_the_member_starts_once_it_is_back(tmp_path):
    with running("quorate") as member:
        member.stop()
        wal = Path(member.data_dir, "member/wal")
        unmounted = wal.move(tmp_path / "unmounted")
        wal.symlink_to(tmp_path / "volume")
        assert member.start(wait=False).process.wait(60) == 1
        assert f"{wal} is a symlink whose target does not exist" in member.log()
        member.kill()
        unmounted.rename(tmp_path / "volume")
        member.start()
