"""Runs the README's sample of `quorate undo`."""

import re
import textwrap

import pytest

from tests.support.oracle import ROOT, running
from tests.support.tiers import BOTH_KINDS


@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_the_sample_brings_back_the_deleted_keys(shell, kind):
    sample = re.findall(r"^    \$ (.*)\n((?:    [^$].*\n)+)", (ROOT / "README.md").read_text(), re.MULTILINE)
    assert [command.split()[1] for command, _ in sample] == ["del", "undo"]
    with running(kind) as member:

        def run(script):
            return shell.run(f'unset "${{!ETCDCTL_@}}"; export ETCDCTL_ENDPOINTS={member.endpoint}; {script}')

        run("etcdctl put /config/cache on; etcdctl put /config/db db1")
        for command, shown in sample:
            assert textwrap.dedent(shown).removeprefix("...\n") in run(command)
        assert run("etcdctl get --prefix /config/").split() == ["/config/cache", "on", "/config/db", "db1"]
