import pytest

from tests.e2e.docs.lab import CREATE, Lab


@pytest.fixture
def shell(tmp_path):
    """A home directory without a cluster."""
    made = Lab(tmp_path)
    yield made
    made.discard()


@pytest.fixture
def unstarted(shell):
    """A cluster whose members have never run."""
    shell.run(CREATE)
    return shell
