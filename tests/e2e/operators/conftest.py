"""Fixtures for deployments of Quorate and of upstream etcd."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.operators.site import Site
from tests.support.tiers import BOTH_KINDS


@pytest.fixture(scope="module", params=BOTH_KINDS)
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """A deployment shared by a module's tests. The module runs once with Quorate and once with upstream etcd."""
    found = Site(request.param, tmp_path_factory.mktemp(f"site-{request.param}"))
    yield found
    found.close()


@pytest.fixture(params=BOTH_KINDS)
def tool(request: pytest.FixtureRequest) -> str:
    """Select whose etcdctl and etcdutl the test runs: "quorate" or "upstream"."""
    chosen: str = request.param
    return chosen


@pytest.fixture
def output_dir(tmp_path: Path) -> Path:
    """A directory for the test's output files."""
    return tmp_path
