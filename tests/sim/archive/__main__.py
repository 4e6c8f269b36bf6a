"""Plays seeds of the archive model: `python -m tests.sim.archive --seeds 7`, or `1..2000`."""

import argparse
import sys
import time
import traceback
from collections import Counter

from tests.sim.archive.steps import play


def main() -> int:
    """Print the steps of the first seed that fails, and one line for each later one. Return 1 if any fails."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", required=True)
    parser.add_argument("--fail-fast", action="store_true")
    parser.add_argument("--only", nargs="+", default=(), metavar="STEP", help="play only these steps of steps.FAULTS")
    options = parser.parse_args()
    first, _, last = options.seeds.partition("..")
    seeds, reached, failed = range(int(first), int(last or first) + 1), Counter(), 0
    for seed in seeds:
        try:
            reached += play(seed, options.only)
        except AssertionError as error:
            if not failed and not isinstance(error.__cause__, AssertionError):
                traceback.print_exception(error.__cause__)
            print(str(error).partition("\n")[0] if failed else error, flush=True)
            failed += 1
            if options.fail_fast:
                return 1
    print(f"{len(seeds) - failed} of {len(seeds)} seeds passed, in {time.process_time():.0f} s of CPU time")
    print(", ".join(f"{name}: {count}" for name, count in sorted(reached.items())))
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
