"""--backup-restore-if-empty where a member's directories are on other volumes."""

import itertools
import os
import shutil
from contextlib import closing, suppress
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from quorate.ops.backup.restore_staging import Staging, clean_up, has_files
from quorate.ops.offline.files import Paths
from quorate.ops.offline.restore import RestoreOptions
from quorate.storage.wal_record import wal_name
from tests.e2e.backup.members import RESTORE, put, wait_archived
from tests.support.oracle import Member

LINKED = ["member", "member/snap", "member/wal"]
SEGMENT = f"wal/{wal_name(0, 0)}"
FILES = {name: name for name in ("snap/db", "snap/1.snap", "restored-from", SEGMENT)}


def link(data_dir: Path, linked: str, volume: Path) -> None:
    volume.mkdir()
    (data_dir / linked).parent.mkdir(parents=True, exist_ok=True)
    (data_dir / linked).symlink_to(volume)


def contents(member: str) -> dict[str, str]:
    paths = [Path(folder, name) for folder, _, names in os.walk(member, followlinks=True) for name in names]
    return {str(path.relative_to(member)): path.read_text() for path in paths}


def staged(folder: Path, linked: str, commit: bool = True) -> Paths:
    """Build a restore's files, but do not clean up."""
    folder.mkdir(exist_ok=True)
    link(folder / "data", linked, folder / "volume")
    options = RestoreOptions("", data_dir=str(folder / "data"))
    Path(options.paths.member, "auto-membership").touch()
    staging = Staging(options.paths)
    built = staging.begin(options).paths.member
    for name, text in FILES.items():
        Path(built, name).parent.mkdir(parents=True, exist_ok=True)
        Path(built, name).write_text(text)
    if commit:
        staging.commit(built)
    return options.paths


@pytest.mark.parametrize("linked", LINKED)
def test_move_that_is_interrupted_at_any_step_is_finished(tmp_path, monkeypatch, linked) -> None:
    def failing(function):
        def call(*args, **options):
            if next(steps) == last:
                raise InterruptedError
            return function(*args, **options)

        return call

    for last in itertools.count():
        paths, steps = staged(tmp_path / str(last), linked), itertools.count()
        with monkeypatch.context() as patch:
            for name in ("rename", "replace", "rmdir"):
                patch.setattr(os, name, failing(getattr(os, name)))
            with suppress(InterruptedError):
                clean_up(paths)
        if Path(paths.member, SEGMENT).exists():  # a member could start now
            assert contents(paths.member).items() >= FILES.items()
        clean_up(paths)
        assert contents(paths.member) == FILES
        assert Path(paths.data_dir, linked).is_symlink()
        if next(steps) <= last:
            break
    assert last > len(FILES)


@pytest.mark.parametrize("linked", LINKED)
def test_incomplete_restore_is_deleted(tmp_path, linked) -> None:
    paths = staged(tmp_path, linked, commit=False)
    clean_up(paths)
    assert not contents(paths.member)


@pytest.mark.parametrize("newer", ["snap/db", SEGMENT])
def test_leftover_restore_does_not_replace_a_members_files(tmp_path, newer) -> None:
    paths = staged(tmp_path, f"member/{os.path.dirname(newer)}")
    Path(paths.member, newer).write_text("newer")
    clean_up(paths)
    assert contents(paths.member) == {newer: "newer"}
    assert has_files(paths.member)


@pytest.mark.process
@pytest.mark.tier("release")
@pytest.mark.parametrize("linked", [*LINKED, "--wal-dir in member"])
def test_member_restores_itself_onto_its_volume(tmp_path, linked) -> None:
    archive, volume = tmp_path / "archive", tmp_path / "volume"
    archive.mkdir()
    with closing(Member("quorate")) as member:
        member.flags = [f"--backup-url={archive}", RESTORE]
        if linked not in LINKED:
            member.flags.append(f"--wal-dir={member.data_dir}/member/wal")
        wait_archived(member, put(member.start(), "key"))
        member.stop()
        shutil.rmtree(member.data_dir)
        if linked in LINKED:
            link(Path(member.data_dir), linked, volume)
        with BlockingClient(member.start().endpoint) as client:
            assert client.range("key").count == 1
        assert linked not in LINKED or os.listdir(volume)
