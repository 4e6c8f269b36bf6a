"""`etcdctl check` has the same output on Quorate and on upstream etcd, apart from what depends on speed."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.compat.etcdctl.check_output import check_verdict, without_figures
from tests.support.oracle import Member, running

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]


def check(member: Member, *words: str) -> tuple[str, int]:
    """Run a check, assert that it leaves no key, and return its output and its exit code."""
    done = member.etcdctl("check", *words, timeout=200)
    print(f"{member.kind}: {done.stdout}")
    assert '"Count" : 0' in member.etcdctl("get", "/etcdctl-check-", "--prefix", "--count-only", "-w", "fields").stdout
    return done.stdout, done.returncode


def on_both_servers(*words: str) -> list[tuple[str, int]]:
    with running("upstream") as upstream, running("quorate") as quorate, ThreadPoolExecutor() as pool:
        return list(pool.map(lambda member: check(member, *words), (upstream, quorate)))


def test_check_perf_has_no_failed_request_and_a_verdict_that_fits_its_figures() -> None:
    upstream, quorate = (check_verdict(*outcome) for outcome in on_both_servers("perf"))
    assert quorate == upstream


def test_check_datascale_passes_on_both_servers() -> None:
    upstream, quorate = (
        (code, re.findall("(?:PASS|FAIL|Start|Approx).*", without_figures(stdout)))
        for stdout, code in on_both_servers("datascale", "--auto-compact", "--auto-defrag")
    )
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
