"""What the benchmarks that compare two Quorate builds share: their arguments, their clusters and their rows."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from unittest import mock

from bench.kubernetes import rows
from bench.kubernetes.__main__ import factor, positive
from bench.kubernetes.processes import BenchmarkError
from bench.kubernetes.results import describe_python


def argument_parser(name: str, description: str | None, rounds: int, scale: float) -> argparse.ArgumentParser:
    """Return a parser for a benchmark, with OLD, and with these defaults for --rounds and --scale."""
    parser = argparse.ArgumentParser(
        prog=f"python -m bench.{name}", description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("old", metavar="OLD", help="the etcd command of the first build")
    add("--rounds", type=positive, default=rounds, metavar="N", help=f"rounds of each row (default: {rounds})")
    add("--scale", type=factor, default=scale, help=f"multiplies the number of operations (default: {scale:g})")
    return parser


def current_etcd() -> str:
    """Return the etcd command of the build to measure."""
    return os.environ.get("QUORATE_ETCD") or str(Path(sys.executable).with_name("etcd"))


def etcd_command(text: str) -> Path:
    """Parse an argument that names a build."""
    etcd = Path(text).absolute()
    if not (etcd.is_file() and etcd.with_name("python").exists()):
        raise ValueError(f"{etcd} is not the etcd command of a virtual environment")
    return etcd


def select_loads(patterns: Sequence[str]) -> dict[int, list[rows.Load]]:
    """Return the throughput rows that match, by the size of their cluster. Raises ValueError if there are none."""
    names, selected = rows.select(patterns), {}
    for size, group in ((3, rows.THREE_MEMBERS), (1, rows.ONE_MEMBER)):
        if loads := [load for load in group if load.name in names and isinstance(load, rows.Load)]:
            selected[size] = loads
    if not selected:
        raise ValueError("select at least one throughput row; `python -m bench.kubernetes --help` lists them")
    return selected


def common_python(old: Path, new: Path) -> str:
    """Describe the interpreter of two builds. Raises BenchmarkError if they have different ones."""
    pythons = [describe_python([str(etcd)]) for etcd in (old, new)]
    if pythons[0] != pythons[1]:
        raise BenchmarkError(f"the builds need the same interpreter, but have {pythons[0]} and {pythons[1]}")
    return pythons[0]


def using(etcd: Path) -> AbstractContextManager[object]:
    """Return a context in which members start from this build."""
    return mock.patch.dict(os.environ, QUORATE_ETCD=str(etcd), QUORATE_PATH="")
