import pytest

from tests.cluster.helm.release import Release


@pytest.fixture
def release(kind, tmp_path):
    with Release(kind, tmp_path) as made:
        yield made


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Fail a test in which a container of Quorate has restarted, and describe the release after any failure."""
    release = item.funcargs.get("release")
    if not isinstance(release, Release):
        return (yield)
    try:
        result = yield
        assert release.pods.restarted() == []
    except Exception:
        item.add_report_section("call", "release", release.describe())
        raise
    return result
