"""What the benchmarks that compare two Quorate builds share: their arguments, their clusters and their rows."""

import argparse
import os
import sys
import textwrap
from collections.abc import Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from bench.kubernetes import rows
from bench.kubernetes.__main__ import factor, positive
from bench.kubernetes.processes import BenchmarkError
from bench.kubernetes.results import describe_python
from bench.verdict import ROUNDS_MAX


class Setup(NamedTuple):
    """A cluster, and the rows that run on it in this order."""

    size: int
    loads: Sequence[rows.Load]
    pods: bool = False
    backups: bool = False


SETUPS = (
    Setup(1, [rows.Load("backup", "put", 64, 15_000)], backups=True),
    # The login comes last, because it enables authentication.
    Setup(
        1,
        [
            rows.Load("client", "json-get", 16, 2_000),
            rows.Load("client", "json-put", 16, 2_000),
            rows.Load("client", "login", 1, 2_000),
        ],
    ),
    Setup(1, rows.ONE_MEMBER, pods=True),
    Setup(3, [load for load in rows.THREE_MEMBERS if isinstance(load, rows.Load)], pods=True),
)
ROWS = [load.name for setup in SETUPS for load in setup.loads]


def argument_parser(name: str, description: str | None, scale: float) -> argparse.ArgumentParser:
    """Return a parser for a benchmark, with OLD, --rounds, and this default for --scale."""
    parser = argparse.ArgumentParser(
        prog=f"python -m bench.{name}",
        description=description,
        epilog=textwrap.fill(f"rows: {' '.join(ROWS)}", 120, subsequent_indent="  "),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("old", metavar="OLD", help="the etcd command of the first build")
    add("--rounds", type=positive, default=ROUNDS_MAX, metavar="N", help="most rounds of a row (default: %(default)s)")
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


def select_setups(patterns: Sequence[str]) -> list[Setup]:
    """Return the setups with only the rows that match. Raises ValueError if a pattern has no row."""
    names = rows.select(patterns, ROWS)
    setups = (setup._replace(loads=[load for load in setup.loads if load.name in names]) for setup in SETUPS)
    return [setup for setup in setups if setup.loads]


def common_python(old: Path, new: Path) -> str:
    """Describe the interpreter of two builds. Raises BenchmarkError if they have different ones."""
    pythons = [describe_python([str(etcd)]) for etcd in (old, new)]
    if pythons[0] != pythons[1]:
        raise BenchmarkError(f"the builds need the same interpreter, but have {pythons[0]} and {pythons[1]}")
    return pythons[0]


def using(etcd: Path) -> AbstractContextManager[object]:
    """Return a context in which members start from this build."""
    return mock.patch.dict(os.environ, QUORATE_ETCD=str(etcd), QUORATE_PATH="")
