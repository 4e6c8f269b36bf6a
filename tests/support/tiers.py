"""Assigns some of a test's parameters to `make slow`."""

import pytest


def slow(*values: object) -> list[object]:
    """Return parameters that CI leaves out. Keep another parameter of the same test in CI."""
    return [pytest.param(value, marks=pytest.mark.slow) for value in values]
