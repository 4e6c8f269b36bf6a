"""Fixtures for deployments of Quorate and of upstream etcd."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.operators.site import Site


@pytest.fixture(scope="module", params=["quorate", "upstream"])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A deployment shared by a module's tests. The module runs once with Quorate and once with upstream etcd."""
    found = Site(request.param, tmp_path_factory.mktemp(f"site-{request.param}"))
    yield found
    found.close()


@pytest.fixture(params=["quorate", "upstream"])
def tool(request: pytest.FixtureRequest) -> str:
    """Select whose etcdctl and etcdutl the test runs: "quorate" or "upstream"."""
    chosen: str = request.param
    return chosen


@pytest.fixture
def output_dir(tmp_path: Path) -> Path:
    """A directory for the test's output files."""
    return tmp_path


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the cases that run upstream's tools against upstream's members, unless QUORATE_SLOW=1."""
    if os.environ.get("QUORATE_SLOW") == "1":
        return
    upstream_only = [
        item
        for item in items
        if isinstance(item, pytest.Function)
        and hasattr(item, "callspec")
        and item.callspec.params.get("site") == "upstream"
        and item.callspec.params.get("tool") == "upstream"
    ]
    config.hook.pytest_deselected(items=upstream_only)
    items[:] = [item for item in items if item not in upstream_only]
