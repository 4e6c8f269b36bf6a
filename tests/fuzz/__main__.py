"""Run the fuzzer: `python -m tests.fuzz [--minutes 10] [--engine atheris|plain] [TARGET...]`, or `make fuzz`.

The time is divided among the targets. With atheris (`pip install atheris`), coverage guides the mutations. Without it,
the seeds and the saved corpus are mutated at random. Inputs that add coverage are saved in `.fuzz/<target>/` for the
next run. A few small ones are committed in `tests/fuzz/corpus/<target>/`. A failing input is saved with the others as
`crash-...`, and the run exits with 1.
"""

import argparse
import hashlib
import importlib.util
import os
import random
import re
import subprocess
import sys
import time
from pathlib import Path

from tests.fuzz import CORPUS, corpus_of, load
from tests.fuzz.mutate import MAX_BYTES, mutate
from tests.fuzz.target import Target
from tests.support.oracle import ROOT

WORK = Path(".fuzz")
SOURCE = ROOT / "src"


def run_plain(target: Target, seconds: float, seed: int) -> tuple[int, str]:
    """Fuzz a target with random mutations, without coverage guidance.

    Return the number of executions and the path of a failing input, or "" if no input failed.
    """
    rng = random.Random(seed)
    corpus = corpus_of(target)
    end = time.process_time() + seconds
    count = 0
    while time.process_time() < end:
        data = mutate(rng, corpus)
        count += 1
        try:
            target.check(data)
        except BaseException as error:
            path = WORK / target.name / f"crash-{hashlib.sha1(data).hexdigest()[:12]}"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
            print(f"{target.name}: {error!r}", flush=True)
            return count, str(path)
    return count, ""


def run_atheris(target: Target, seconds: float, seed: int) -> tuple[int, str]:
    """Fuzz a target with atheris (libFuzzer) in a subprocess.

    The subprocess runs Quorate's Python source, because atheris cannot instrument compiled modules.
    """
    folder = WORK / target.name
    folder.mkdir(parents=True, exist_ok=True)
    for data in corpus_of(target):
        (folder / f"seed-{hashlib.sha1(data).hexdigest()[:12]}").write_bytes(data)
    options = [f"-max_total_time={int(seconds) or 1}", f"-seed={seed}", f"-max_len={MAX_BYTES // 8}", "-timeout=20"]
    options += [f"-artifact_prefix={folder}/", "-rss_limit_mb=1500", "-print_final_stats=1", "-verbosity=0"]
    command = [sys.executable, "-m", "tests.fuzz.guided", target.name, *options, str(folder)]
    environment = {**os.environ, "PYTHONPATH": str(SOURCE)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, errors="replace", check=False)
    found = re.search(r"number_of_executed_units: (\d+)", done.stderr)
    count = int(found[1]) if found else 0
    if done.returncode == 0:
        return count, ""
    written = re.search(r"Test unit written to (\S+)", done.stderr)
    print(done.stdout[-3000:], done.stderr[-1500:], flush=True)
    return count, written[1] if written else "no input written"


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests.fuzz")
    parser.add_argument("targets", nargs="*")
    parser.add_argument("--minutes", type=float, default=5.0)
    parser.add_argument("--engine", choices=["atheris", "plain"])
    parser.add_argument("--seed", type=int, default=int(time.time()))
    args = parser.parse_args()
    targets = load()
    chosen = args.targets or list(targets)
    engine = args.engine or ("atheris" if importlib.util.find_spec("atheris") else "plain")
    run = run_atheris if engine == "atheris" else run_plain
    failed = 0
    total = 0
    print(f"{engine}, seed {args.seed}; kept inputs in {WORK}/, committed ones in {CORPUS}")
    for name in chosen:
        count, path = run(targets[name], args.minutes * 60 / len(chosen), args.seed)
        total += count
        failed += bool(path)
        print(f"{name:20} {count:9} executions {f'FAILED: {path}' if path else ''}", flush=True)
    print(f"{'total':20} {total:9} executions, {failed} targets failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
