"""`etcdctl check` passes on Quorate and on upstream etcd, with the same output."""

from __future__ import annotations

import re

import pytest

from tests.support.oracle import running

pytestmark = [pytest.mark.oracle, pytest.mark.process, pytest.mark.slow]

CHECKS = {
    "perf": ["check", "perf"],
    "datascale": ["check", "datascale", "--auto-compact", "--auto-defrag"],
}


def verdicts(kind: str, words: list[str]) -> tuple[int, list[str]]:
    """Return the exit code and the result lines, with numbers masked."""
    with running(kind) as member:
        done = member.etcdctl(*words, timeout=200)
        kept = member.etcdctl("get", "/etcdctl-check-", "--prefix", "--count-only", "-w", "fields").stdout
        assert '"Count" : 0' in kept
    print(f"{kind}: {done.stdout}")
    lines = re.findall("(?:PASS|FAIL|Start|Approx).*", done.stdout.replace("\r", "\n"))
    return done.returncode, [re.sub(r"\d+(\.\d+)?", "#", line) for line in lines]


@pytest.mark.parametrize("name", [pytest.param("perf", marks=pytest.mark.alone), "datascale"])
def test_check_passes_on_both_servers(name: str) -> None:
    upstream, quorate = (verdicts(kind, CHECKS[name]) for kind in ("upstream", "quorate"))
    assert quorate == upstream
    assert quorate[0] == 0
    assert any(line.startswith("PASS") for line in quorate[1])


def test_check_with_unknown_load_fails_on_both_servers() -> None:
    outcomes = []
    for kind in ("upstream", "quorate"):
        with running(kind) as member:
            done = member.etcdctl("check", "perf", "--load=nonsense")
            outcomes.append((done.returncode, done.stdout))
    assert outcomes[0] == outcomes[1]
    assert outcomes[0][0] != 0
