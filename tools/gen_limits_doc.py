"""Write the tables of declared limits into docs/reference/limits.md. With --check, only check that they are current.

tests/unit/sched/test_limits_doc.py compares the numbers in the rest of the page with the source.
"""

import re
import sys
from collections.abc import Collection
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


def capacity_row(limit: limit_table.Limit) -> tuple[str, ...]:
    remedy = limit.remedy.replace(limit_table.MORE_MEMORY, "[raise the budgets](#memory-budgets)")
    remedy = re.sub(r"(?<=raise )--[\w-]+", r"`\g<0>`", remedy)
    return f"`{limit.name}`: {limit.subject}", f"{shown(limit.value)}. In etcd: {limit.etcd}.", limit.effect, remedy


def guard_line(limit: limit_table.Limit) -> str:
    return f"- `{limit.name}`: {limit.subject}: **{shown(limit.value)}** (etcd: {limit.etcd}). {limit.effect}".rstrip()


def tables(declared: Collection[limit_table.Limit]) -> dict[str, list[str]]:
    """Return the table of the capacity limits, and the list of the guards. The kind is the name of its section."""
    rows = [capacity_row(each) for each in declared if each.kind == limit_table.CAPACITY]
    return {
        limit_table.CAPACITY: [table(("Limit", "Value", "When it is reached", "Remedy"), rows)],
        limit_table.GUARD: ["\n".join(guard_line(each) for each in declared if each.kind == limit_table.GUARD)],
    }


if __name__ == "__main__":
    update({PAGE: filled(PAGE, tables(limit_table.DECLARED.values()))})
