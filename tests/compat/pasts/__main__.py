"""Search for pasts with which a migration fails. The exit status is 1 if one does, or if most seeds were not judged."""

import argparse
import shutil
import sys
import tempfile
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from random import Random
from subprocess import TimeoutExpired

from tests.compat.pasts.migration import Migration, RestoredError
from tests.compat.pasts.past import Past
from tests.support.cluster import CommandError
from tests.support.internal_errors import InternalError

PASSED, FAILED, NOT_JUDGED = "passed", "FAILED", "not judged"


def migrate(migration: Migration, rng: Random) -> None:
    """Migrate all members. On the way, stay mixed for a while, and sometimes roll back."""
    cluster = migration.cluster
    migration.removes_v2_keys = rng.random() < 0.5
    migration.prepare()
    if cluster.version != "3.4" and len(cluster.voters()) > 1:
        first = rng.sample(cluster.members, rng.randint(1, len(cluster.members) - 1))
        for member in first:
            migration.migrate(member)
        if rng.random() < 0.2:
            migration.move(rng.choice(cluster.voters()))
        if rng.random() < 0.3:
            migration.restart_each()
        for member in first if rng.random() < 0.3 else []:
            migration.roll_back(member)
    migration.finish()
    status, report = migration.doctor()
    assert status < 2, report
    if cluster.version == "3.6" and rng.random() < 0.4:
        migration.enable_downgrade()
        for member in cluster.members:
            migration.roll_back(member)


def run_seed(seed: int, deadline_s: float) -> str:
    """Return the outcome, or "" if the time is used up."""
    if time.monotonic() > deadline_s:
        return ""
    rng, steps, started_s = Random(seed), [], time.monotonic()
    past = Past(rng, steps.append)
    outcome, details = NOT_JUDGED, ""
    with suppress(InternalError), closing(past.cluster) as cluster:  # such an error has already failed the seed
        try:
            past.live()
            migration = Migration(cluster, [f"--snapshot-count={rng.choice((5, 10_000))}"], steps.append)
            outcome = FAILED
            with suppress(RestoredError):
                migrate(migration, rng)
            for member in cluster.members:
                member.check_errors()
            outcome = PASSED
        except (AssertionError, CommandError, OSError, RuntimeError, StopIteration, TimeoutExpired) as error:
            details = f'; at "{steps[-1]}": {" ".join(str(error).split())[:200]}'
            if outcome == FAILED:
                logs = tempfile.mkdtemp(prefix=f"quorate-failed-{seed}-")
                for member in cluster.members:
                    shutil.copy(member.log_path, f"{logs}/{member.name}.log")
                details = (
                    "".join(f"\n    {each}" for each in steps) + f"\n{traceback.format_exc()}The logs are in {logs}"
                )
    print(
        f"seed {seed}: {outcome}, {' > '.join(past.versions)}, {time.monotonic() - started_s:.0f} s{details}",
        flush=True,
    )
    return outcome


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.compat.pasts", description=__doc__)
    parser.add_argument("--seeds", default="1..10", help="one seed, or FIRST..LAST")
    parser.add_argument("--minutes", type=float, default=float("inf"), help="no seed starts after this time")
    parser.add_argument("--jobs", type=int, default=3, help="the number of clusters that run at once")
    options = parser.parse_args()
    first, _, last = options.seeds.partition("..")
    work = partial(run_seed, deadline_s=time.monotonic() + 60 * options.minutes)
    with ThreadPoolExecutor(options.jobs) as pool:
        counts = Counter(filter(None, pool.map(work, range(int(first), int(last or first) + 1))))
    print(", ".join(f"{counts[each]} {each.lower()}" for each in (PASSED, FAILED, NOT_JUDGED)))
    return int(counts[FAILED] > 0 or counts[NOT_JUDGED] > counts[PASSED])


if __name__ == "__main__":
    sys.exit(main())
