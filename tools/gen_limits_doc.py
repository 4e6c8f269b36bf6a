"""Write the tables of declared limits into docs/reference/limits.md. With --check, only check that they are current.

tests/unit/sched/test_limits_doc.py compares the numbers in the rest of the page with the source.
"""

import sys
from collections.abc import Iterable
from pathlib import Path

from generated import filled, table, update

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

from quorate.base.units import HOUR, MILLISECOND, SECOND  # noqa: E402
from quorate.sched import limit_table  # noqa: E402

PAGE = ROOT / "docs/reference/limits.md"


def size(count: int) -> str:
    for unit, name in ((1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")):
        if count >= unit and 2 * count % unit == 0:
            return f"{count / unit:,g} {name}"
    return f"{count:,} bytes"


def duration(ns: int) -> str:
    unit, name = next(each for each in ((HOUR, "h"), (SECOND, "s"), (MILLISECOND, "ms")) if ns % each[0] == 0)
    return f"{ns // unit:,} {name}"


def shown(value: limit_table.Value) -> str:
    show = {limit_table.BYTES: size, limit_table.NS: duration, limit_table.COUNT: "{:,}".format}[value.unit]
    return value.text.format(show(value.number))


def tables(declared: Iterable[limit_table.Limit]) -> dict[str, list[str]]:
    """Return the table of each kind of limit. The kind is the name of its section."""
    rows: dict[str, list[tuple[str, ...]]] = {}
    for each in declared:
        value = f"{shown(each.value)}. In etcd: {each.etcd}."
        rows.setdefault(each.kind, []).append((f"`{each.name}`: {each.subject}", value, each.effect))
    return {kind: [table(("Limit", "Value", "When it is reached"), rows[kind])] for kind in rows}


if __name__ == "__main__":
    update({PAGE: filled(PAGE, tables(limit_table.DECLARED.values()))})
