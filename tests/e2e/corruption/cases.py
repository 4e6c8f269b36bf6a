"""Corrupts files at random offsets, starts a member on them, and classifies the result.

    python -m tests.e2e.corruption.cases --cases 5000 --seed 1

Each case corrupts one file of a data directory and starts a member on it, or corrupts a snapshot file, restores it and
starts a member on the result. The acceptable verdicts are:

    refused       the member does not start, and the error names the file
    clean         the member has exactly the data of an intact one: the bytes were unused, or the previous state and
                  the WAL restored everything
    shortened     the end of the WAL is lost, as after a crash before fsync, and the rest is a correct prefix.
                  `logged`: the member logs it. Otherwise the loss begins at a record and cannot be detected
    unprotected   the data differs, but the database is upstream's, which has no checksums, and only bytes inside a
                  value, a name or a lease have changed. `hash diff`: HashKV differs from the intact member's.
                  The other cases change the HASH of `snapshot status`. A wrong position or size of a name or value
                  counts only if `etcdutl verify` finds it

Anything else is a failure: SILENT (the data differs for none of these reasons), BROKEN (an unexpected exception) or
MISSED (the member refuses to start, but `etcdutl verify` finds nothing).

The members run in this process. `clients` corrupts the database of real processes, also while they run.
"""

import argparse
import functools
import random
import sys
import time
from collections import Counter
from collections.abc import Callable

from google_crc32c import value as crc32c

from quorate.interfaces import NullLog
from quorate.ops.offline.files import Paths
from quorate.ops.offline.restore import RestoreOptions, restore
from quorate.ops.offline.verify import verify_directory
from quorate.storage.wal_record import ENTRY, STATE
from quorate.storage.wal_tail import record_at
from tests.e2e.corruption.damage import CORRUPTIONS, IN_ENTRIES, PAGE, SECTOR, flip, truncate
from tests.e2e.corruption.directories import (
    DB,
    REFUSALS,
    WAL,
    Dump,
    Files,
    Outcome,
    base,
    intact_dump,
    key_rows,
    snapshot_file,
    start,
)
from tests.e2e.corruption.places import element_tables, unprotected
from tests.support.fakes.memory import MemoryDisk

REFUSED, CLEAN, SHORTENED, UNPROTECTED = "refused", "clean", "shortened", "unprotected"
REPAIR_MESSAGES = {"repairing", "padded the WAL with empty entries up to the database index"}
SILENT, BROKEN, MISSED = "SILENT", "BROKEN", "MISSED"
BAD = (SILENT, BROKEN, MISSED)
# For each file type, the kinds of data directory that contain such a file.
KINDS = {
    "db": ["young", "old", "upstream"],
    "wal": ["young", "old", "upstream"],
    "snap": ["old", "upstream"],
    "snap.db": ["received"],
    "snapshot": ["old", "upstream"],
    "unsigned snapshot": ["old", "upstream"],
}
TARGETS = tuple(KINDS)


class Case:
    """One corruption case. The seed determines the file and how it is corrupted."""

    def __init__(self, seed: int, target: str) -> None:
        self.rng = random.Random(f"{seed} {target}")
        self.target = target
        self.kind = self.rng.choice(KINDS[target])
        self.is_protected = self.kind != "upstream" and target not in ("wal", "snap")  # a database with checksums
        self.corruption = self.rng.choice(CORRUPTIONS + IN_ENTRIES if self.is_protected else CORRUPTIONS)
        self.verdict = ""
        self.hash_differs = False
        self.repair_logged = False
        self.text = ""

    @property
    def name(self) -> str:
        return f"{self.target} {self.corruption.__name__}"

    def run(self) -> Case:
        if self.target.endswith("snapshot"):
            self._snapshot()
        else:
            self._directory()
        return self

    def _directory(self) -> None:
        files = dict(base(self.kind))
        ends = {"db": DB, "wal": ".wal", "snap": ".snap", "snap.db": ".snap.db"}
        path = self.rng.choice(sorted(name for name in files if name.endswith(ends[self.target])))
        unit = PAGE if self.target in ("db", "snap.db") else SECTOR
        intact = files[path]
        files[path] = self.corruption(self.rng, intact, unit)
        self._classify(start(files), intact_dump(self.kind), files, path, intact)

    def _classify(self, outcome: Outcome, wanted: Dump, files: Files, path: str, intact: bytes) -> None:
        self.text = outcome.refused or outcome.broken or "; ".join(outcome.warnings)
        self.repair_logged = bool(REPAIR_MESSAGES & set(outcome.warnings))
        if outcome.broken:
            self.verdict = BROKEN
        elif outcome.refused:
            self.verdict = REFUSED
            if not verify_directory(MemoryDisk(files), Paths("d")).corrupt:
                self.verdict = MISSED
        elif outcome.dump == wanted:
            self.verdict = CLEAN
        elif path.startswith(WAL):
            self.verdict = self._classify_wal(outcome, wanted, files[path], intact)
        elif self._only_unprotected_bytes_matter(wanted, files, path, intact):
            self.verdict = UNPROTECTED
            self.hash_differs = key_rows(outcome.dump) != key_rows(wanted)
            if self.hash_differs:
                assert _hash_of(outcome.dump) != _hash_of(wanted)
        else:
            self.verdict = SILENT

    def _classify_wal(self, outcome: Outcome, wanted: Dump, corrupt: bytes, intact: bytes) -> str:
        """Return the verdict for a member that started on a corrupt WAL and has different data than expected.

        The verdict is SHORTENED if only the latest writes are missing, and the member logged a repair or could not
        tell the damage from the end of the WAL. Otherwise it is SILENT.
        """
        rows, all_rows = key_rows(outcome.dump), key_rows(wanted)
        lost = self.corruption is truncate or self.repair_logged or _looks_like_the_end(corrupt, intact)
        return SHORTENED if lost and rows == all_rows[: len(rows)] else SILENT

    def _only_unprotected_bytes_matter(self, wanted: Dump, files: Files, path: str, intact: bytes) -> bool:
        """Return whether the data differs only because of bit flips in bytes that etcd's file format cannot verify."""
        if self.is_protected or self.corruption is not flip:
            return False
        flipped = {at for at, (new, old) in enumerate(zip(files[path], intact, strict=True)) if new != old}

        def with_flips(offsets: set[int]) -> Files:
            return {**files, path: bytes(files[path][at] if at in offsets else old for at, old in enumerate(intact))}

        rest, in_tables = flipped - unprotected(intact), flipped & element_tables(intact)
        if in_tables and verify_directory(MemoryDisk(with_flips(in_tables)), Paths("d")).corrupt:
            rest -= in_tables
        if rest == flipped:
            return False
        without = start(with_flips(rest))
        return bool(without.refused) or without.dump == wanted

    def _snapshot(self) -> None:
        intact = snapshot_file(self.kind)
        signed = self.target == "snapshot"
        if not signed:
            intact = intact[:-32]
        corrupted = self.corruption(self.rng, intact, PAGE)
        wanted = _restored_intact(intact, signed)
        outcome = _restored(corrupted, signed)
        self.text = outcome.refused or outcome.broken
        if outcome.broken:
            self.verdict = BROKEN
        elif outcome.refused:
            self.verdict = REFUSED
        elif outcome.dump == wanted.dump:
            self.verdict = CLEAN
        elif signed or self.is_protected or self.corruption is not flip or not _only_unprotected(corrupted, intact):
            self.verdict = SILENT
        else:
            self.verdict = UNPROTECTED
            self.hash_differs = key_rows(outcome.dump) != key_rows(wanted.dump)


def _looks_like_the_end(corrupt: bytes, intact: bytes) -> bool:
    """Return whether a zeroed sector begins at a WAL record, and the records after it can be one unsynced batch."""
    kinds, at = {}, 0
    while (record := record_at(intact, at))[0]:
        kinds[at], at = record[0], record[3]
    for start_at in kinds:
        if corrupt == intact[:start_at] + bytes(SECTOR) + intact[start_at + SECTOR :]:
            later = bytes(kind for at, kind in kinds.items() if at >= start_at + SECTOR)
            return bytes([ENTRY, STATE, ENTRY]) not in later
    return False


def _only_unprotected(corrupted: bytes, intact: bytes) -> bool:
    unchecked = unprotected(intact)
    return any(at in unchecked for at, (new, old) in enumerate(zip(corrupted, intact, strict=True)) if new != old)


def _restored(content: bytes, signed: bool) -> Outcome:
    """Restore a snapshot file, and start a member on the restored directory."""
    disk = MemoryDisk({"snap.db": content})
    url = "http://127.0.0.1:2380"
    options = RestoreOptions("snap.db", "m1", "d", "", f"m1={url}", peer_urls=[url], skip_hash_check=not signed)
    try:
        restore(disk, options, NullLog())
    except REFUSALS as error:
        return Outcome(refused=f"{type(error).__name__}: {error}")
    except Exception as error:
        return Outcome(broken=f"{type(error).__name__}: {error}")
    return start({name: data for name, data in disk.contents().items() if name.startswith("d/")})


_restored_intact = functools.cache(_restored)


def _hash_of(dump: Dump) -> int:
    found: int = crc32c(b"".join([part for row in key_rows(dump) for part in row]))
    return found


def run(cases: int, seed: int, report: Callable[[Case, int], None]) -> dict[str, Counter[str]]:
    """Run `cases` corruption cases, and return the count of each verdict by file type and kind of corruption."""
    found: dict[str, Counter[str]] = {}
    for number in range(cases):
        case = Case(seed + number, TARGETS[(seed + number) % len(TARGETS)]).run()
        counts = found.setdefault(case.name, Counter())
        counts[case.verdict] += 1
        if case.hash_differs:
            counts["hash diff"] += 1
        if case.verdict == SHORTENED and case.repair_logged:
            counts["logged"] += 1
        report(case, seed + number)
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cases", type=int, default=5000, help="number of cases")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first case")
    options = parser.parse_args()
    bad = 0
    begun = time.monotonic()

    def report(case: Case, seed: int) -> None:
        nonlocal bad
        if case.verdict in BAD:
            bad += 1
            print(f"{case.verdict}: seed {seed}, {case.name}: {case.text}", flush=True)

    found = run(options.cases, options.seed, report)
    columns = (REFUSED, CLEAN, SHORTENED, "logged", UNPROTECTED, "hash diff", *BAD)
    print(f"{'file and corruption':26}" + "".join([f"{column:>12}" for column in columns]))
    total: Counter[str] = Counter()
    for name in sorted(found):
        total += found[name]
        print(f"{name:26}" + "".join([f"{found[name][column]:12}" for column in columns]))
    print(f"{'total':26}" + "".join([f"{total[column]:12}" for column in columns]))
    print(f"{options.cases} cases in {time.monotonic() - begun:.0f} s, {bad} failed")
    sys.exit(1 if bad else 0)


if __name__ == "__main__":
    main()
