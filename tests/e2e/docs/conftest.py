import pytest

from tests.e2e.docs.lab import CREATE, Lab


@pytest.fixture
def unstarted(tmp_path):
    """A cluster whose members have never run."""
    made = Lab(tmp_path)
    try:
        made.run(CREATE)
        yield made
    finally:
        made.kill_all()
