"""A pytest plugin for the marker `tier`, which alone says when a test runs.

no marker          `make test`, CI and the gate: a test of under a second that needs no other program
tier("ci")         CI and the gate
tier("release")    only the gate: a test of 5 s or more, unless a mutation needs it or it alone tests a procedure

If a test has several markers, from its module, function and parameters, the latest tier counts. `--tier=NAME` selects
that tier and the earlier ones. Without the option, the tests of the tier `release` are skipped.
"""

from collections.abc import Iterable

import pytest

TIERS = ("quick", "ci", "release")
SKIP_REASON = "runs only with --tier=release"

# The servers of an end-to-end test. The run with upstream etcd tests the test's expectations, and not Quorate.
BOTH_KINDS = (
    pytest.param("quorate", marks=pytest.mark.process),
    pytest.param("upstream", marks=pytest.mark.tier("release")),
)


def quick_first(seeds: Iterable[int]) -> list[object]:
    """Return the seeds as parameters, of which `make test` runs the first three."""
    return [pytest.param(seed, marks=pytest.mark.tier("ci") if at >= 3 else ()) for at, seed in enumerate(seeds)]


def tier_of(item: pytest.Item) -> str:
    marks = [mark.args for mark in item.iter_markers("tier")]
    if any(arguments not in (("ci",), ("release",)) for arguments in marks):
        raise pytest.UsageError(f'{item.nodeid}: the marker must be tier("ci") or tier("release")')
    return max((arguments[0] for arguments in marks), key=TIERS.index, default="quick")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=TIERS, help="run the tests of this tier and of the earlier ones")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "tier(name): when the test runs; see tests/support/tiers.py")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected = TIERS[: TIERS.index(config.option.tier or "release") + 1]
    config.hook.pytest_deselected(items=[item for item in items if tier_of(item) not in selected])
    items[:] = [item for item in items if tier_of(item) in selected]


@pytest.hookimpl(tryfirst=True)  # before `skipif`, whose reason could be a program that only the gate needs
def pytest_runtest_setup(item: pytest.Item) -> None:
    if not item.config.option.tier and tier_of(item) == "release":
        pytest.skip(SKIP_REASON)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if config.option.tier not in (None, "release"):
        terminalreporter.line(
            f"Only tests up to the tier {config.option.tier} were selected. TIER=release selects all."
        )
