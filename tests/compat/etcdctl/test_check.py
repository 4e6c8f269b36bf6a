"""`etcdctl check perf` and `check datascale` print the same messages and results as upstream.

The full-length checks run only before a release.
"""

import pytest

from tests.compat.etcdctl.check_output import check_verdict, without_figures
from tests.compat.etcdctl.comparison import ClientComparison, Command
from tests.support.oracle import LONG_TIMEOUT_FLAGS

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.mark.parametrize("name", ["perf", "datascale"])
def test_check_refuses_prefix_that_already_has_keys(clients: ClientComparison, name: str) -> None:
    clients.run("put", "p/1", "v", code=0)
    clients.run("check", name, "--prefix=p/", code=3)
    clients.run("check", name, "ignored", "--prefix=p/", "--load=small", code=3)
    clients.run("check", name, "--prefix=p/", "--load=xLarge", code=3)
    clients.run("check", name, "--endpoints=", "--prefix=p/", endpoint=False)


@pytest.mark.tier("release")
@pytest.mark.parametrize("name", ["perf", "datascale"])
def test_check_output_matches_upstream(clients: ClientComparison, name: str) -> None:
    words = [*LONG_TIMEOUT_FLAGS, "check", name, "--auto-compact", "--auto-defrag", "--prefix=c/"]
    commands = [Command(setup, setup.words(words), None, None) for setup in clients.setups]
    shown = []
    for setup, done in zip(clients.setups, [command.wait(300) for command in commands], strict=True):
        assert name == "perf" or done.code == 0, done
        text = check_verdict(done.stdout, done.code) if name == "perf" else done.stdout
        shown.append(without_figures(setup.normalize(text)))
    assert shown[1] == shown[0]
    assert shown[2] == shown[0]
    for setup in clients.setups:  # The number of written keys depends on speed, so check only that all were deleted.
        assert '"Count" : 0' in setup.run(["get", "c/", "--prefix", "--count-only", "-w", "fields"]).stdout
