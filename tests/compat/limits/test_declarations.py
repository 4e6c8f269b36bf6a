"""Every declared limit has its cases, so that a new one cannot be forgotten."""

import importlib
import inspect
from pathlib import Path

from quorate.sched.limit_table import CAPACITY, DECLARED


def test_every_limit_has_a_case_in_which_it_acts_and_every_capacity_limit_one_that_etcd_passes() -> None:
    modules = [
        importlib.import_module(f"{__package__}.{each.stem}") for each in Path(__file__).parent.glob("test_*.py")
    ]
    tests = [test for module in modules for name, test in vars(module).items() if name.startswith("test_")]
    acting = {test.acting.name for test in tests if hasattr(test, "acting")}
    assert acting == set(DECLARED)
    on_both = [test for test in tests if {"either", "kind"} & set(inspect.signature(test).parameters)]
    compared = {limit.name for test in on_both for limit in getattr(test, "compared", ())}
    assert compared == {name for name, limit in DECLARED.items() if limit.kind == CAPACITY}
