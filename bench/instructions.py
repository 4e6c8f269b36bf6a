"""Count the instructions that Quorate builds execute for benchmark rows, to see whether a change costs speed.

    python -m bench.instructions OLD/.venv/bin/etcd NEW/.venv/bin/etcd [--rows put-distinct,txn] [--scale 0.05]
    python -m bench.instructions .venv/bin/etcd --audit     # each build without and then with --audit-log

On a shared machine, timings of one build vary by 15% between runs, and these counts by 2%. Each build runs under
callgrind with a clock that is slowed down as much as the program, so the number of commits and ticks per request stays
realistic. Disk, CPU cache and kernel costs are not measured. Needs valgrind and libfaketime (Debian: valgrind,
faketime).
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import tempfile
import time
from contextlib import closing
from pathlib import Path

import bench.__main__ as rows
from tests.support.oracle import Member

SLOWER = 30  # callgrind, than the processor
KEYS = 9_000  # that are there before a row that reads
WRAPPER = """#!/bin/sh
export LD_PRELOAD=$(faketime -f +0 printenv LD_PRELOAD) FAKETIME='+0 x{speed}'
exec valgrind --tool=callgrind --instr-atstart=no --callgrind-out-file={folder}/out {python} {etcd} "$@"
"""


def control(member: Member, *words: str) -> None:
    """Tell callgrind something."""
    assert member.process is not None
    subprocess.run(["callgrind_control", *words, str(member.process.pid)], check=True, capture_output=True)


def fill_uncounted(member: Member, keys: int, value: bytes = rows.VALUE, fill=rows.fill) -> None:
    """Put the keys that a row finds there."""
    control(member, "-i", "off")
    fill(member, min(keys, KEYS), value)
    control(member, "-i", "on")


def count(etcd: str, row: str, scale: float, audit: bool = False) -> int:
    """Return how many instructions a build takes for a row."""
    with tempfile.TemporaryDirectory() as folder:
        wrapper = Path(folder, "etcd")
        python = Path(etcd).with_name("python")
        wrapper.write_text(WRAPPER.format(speed=1 / SLOWER, folder=folder, python=python, etcd=etcd))
        wrapper.chmod(0o755)
        os.environ["QUORATE_ETCD"] = str(wrapper)
        with closing(Member("quorate", flags=[f"--audit-log={folder}/audit.log"] if audit else [])) as member:
            member.start(wait=False).wait_healthy(5 * SLOWER)  # its first election may take two slowed timeouts
            rows.put_h2load(10, 20, 200)(member, 1)  # what is done once is done
            control(member, "-i", "on")
            rows.ROWS[row][2](member, scale)
            control(member, "-i", "off")
            control(member, "-d")
            time.sleep(1)
        dumps = [path.read_text() for path in Path(folder).glob("out.*")]
        return max(int(total) for dump in dumps for total in re.findall(r"^(?:totals|summary): (\d+)", dump, re.M))


def main() -> None:
    """Print a line for each row: millions of instructions, and how many times those of the first build."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", metavar="ETCD", help="path of a build's etcd command")
    parser.add_argument("--rows", default=",".join(name for name in rows.ROWS if name not in ("restart", "memory")))
    parser.add_argument("--scale", type=float, default=0.05, help="fraction of the benchmark's requests to send")
    parser.add_argument("--audit", action="store_true", help="count each build a second time, with an audit log")
    options = parser.parse_args()
    rows.fill = fill_uncounted
    for row in options.rows.split(","):
        audits = (False, True) if options.audit else (False,)
        counts = [count(etcd, row, options.scale, audit) for etcd in options.builds for audit in audits]
        print(f"{row:14}", *(f"{each / 1e6:9.1f} M {each / counts[0]:.3f}" for each in counts), flush=True)


if __name__ == "__main__":
    main()
