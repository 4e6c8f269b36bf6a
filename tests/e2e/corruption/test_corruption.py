"""A short run of `make corruption`: a few hundred cases instead of thousands."""

import random

import pytest

from quorate.errors import CorruptError
from quorate.server.boot.damage import is_damage
from quorate.storage import schema
from tests.e2e.corruption.cases import (
    BAD,
    CLEAN,
    REFUSED,
    SHORTENED,
    TARGETS,
    UNPROTECTED,
    Case,
    run,
)
from tests.e2e.corruption.damage import CORRUPTIONS, PAGE, SECTOR
from tests.e2e.corruption.directories import DB, Files, base, bucket_flag, intact_dump, start
from tests.support.bolt import without_sums
from tests.support.fakes.memory import MemoryDisk
from tests.support.node import Node

CASES = 60  # corruption cases for each seed
KINDS = ("young", "old", "received", "upstream")
pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.mark.parametrize("kind", KINDS)
def test_member_starts_on_intact_data_directory(kind: str) -> None:
    outcome = start(base(kind))
    assert outcome.dump == intact_dump(kind)
    assert len(outcome.dump["live"]) > 20


@pytest.mark.tier("release")
@pytest.mark.parametrize("seed", range(1, 7))
def test_file_corruption_never_silently_yields_wrong_data(seed: int) -> None:
    bad: list[str] = []
    seen: set[str] = set()

    def report(case: Case, number: int) -> None:
        seen.add(case.verdict)
        if case.verdict in BAD:
            bad.append(f"{case.verdict}: --seed {number}, {case.name}: {case.text}")

    found = run(CASES, seed * CASES, report)
    assert bad == []
    assert {name.rpartition(" ")[0] for name in found} == set(TARGETS)
    assert {REFUSED, CLEAN, SHORTENED, UNPROTECTED} >= seen >= {REFUSED, CLEAN}


def overwritten(files: Files, disk: MemoryDisk) -> list[str]:
    """Return the files whose content is gone. A start may append to the WAL, and may set a torn segment aside.

    A database that ends within its first meta page has no content, and is initialized again.
    """
    after = disk.contents().values()
    kept = {name: content.rstrip(b"\0") for name, content in files.items() if name != DB or len(content) > 80}
    return [name for name, content in kept.items() if not any(each.startswith(content) for each in after)]


@pytest.mark.parametrize("kind", KINDS)
def test_refusal_counts_as_damage_and_changes_no_data(kind: str) -> None:
    rng, refusals = random.Random(kind), []
    for _ in range(CASES):
        files = dict(base(kind))
        path = rng.choice(sorted(name for name in files if name.endswith(("db", ".wal"))))
        files[path] = rng.choice(CORRUPTIONS)(rng, files[path], SECTOR if path.endswith(".wal") else PAGE)
        disk = MemoryDisk(files)
        try:
            Node(disk)
        except CorruptError as error:
            refusals.append((error, overwritten(files, disk)))
    assert len(refusals) > CASES // 10
    assert [(error, lost) for error, lost in refusals if lost or not is_damage(error)] == []


@pytest.mark.parametrize("name", schema.BUCKETS, ids=bytes.decode)
@pytest.mark.parametrize(("kind", "suffix"), [("old", "/db"), ("received", ".snap.db")])
@pytest.mark.parametrize("has_sums", [True, False], ids=["protected", "unprotected"])
def test_a_bucket_that_has_lost_its_flag_is_refused_as_damage(
    has_sums: bool, kind: str, suffix: str, name: bytes
) -> None:
    files = dict(base(kind))
    (path,) = [each for each in files if each.endswith(suffix)]
    if not has_sums:
        files[path] = without_sums(files[path])
    at = bucket_flag(files[path], name)
    files[path] = files[path][:at] + b"\0" + files[path][at + 1 :]
    with pytest.raises(CorruptError, match="checksum mismatch" if has_sums else "is not a bucket") as caught:
        Node(disk := MemoryDisk(files))
    assert is_damage(caught.value)
    assert overwritten(files, disk) == []
