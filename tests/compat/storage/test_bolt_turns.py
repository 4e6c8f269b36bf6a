"""Quorate and bbolt, in the version that etcd uses, take turns committing to one deep tree."""

import shutil
import subprocess
from pathlib import Path

import pytest

from quorate.storage.bolt import Db
from tests.support.bolt import copy_of, open_bytes
from tests.support.go import go_build
from tests.support.oracle import ROOT
from tests.unit.storage.bolt.model import Changes, DeepTree

pytestmark = [pytest.mark.skipif(not shutil.which("go"), reason="needs Go"), pytest.mark.tier("release")]


def test_bbolt_can_change_what_quorate_has_committed_defragmented_or_restored(tmp_path: Path) -> None:
    source, path = Path(__file__).with_name("bolt_commit.go"), tmp_path / "db"
    program = go_build(tmp_path / "commit", source, module=ROOT / "tests/upstream/3.7.4")

    def commit_with_bbolt(db: Db, changes: Changes) -> Db:
        path.write_bytes(db._file.read_at(db.size, 0))
        lines = b"\n".join(key if value is None else key + b" " + value for key, value in changes.items())
        done = subprocess.run([program, path], input=lines, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr.decode()
        return open_bytes(path.read_bytes())

    for seed in range(6):
        tree = DeepTree(seed)
        for turn in range(12):
            tree.commit(tree.next_changes())
            if turn == 4:
                tree.db = copy_of(tree.db, 100)
            elif turn == 8:
                tree.db = tree.restored()
            commit_with_bbolt(tree.db, dict.fromkeys(sorted(tree.pairs)[::2]))  # rebalances most leaves of a copy
            tree.db = commit_with_bbolt(tree.db, tree.next_changes())
            tree.verify()
