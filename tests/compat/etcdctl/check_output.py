"""Reads the output of `etcdctl check`, whose figures depend on the host."""

import re

_ENDING = re.compile(
    r"(?:(PASS: Throughput is)|FAIL: Throughput too low:) (\d+) writes/s\n"
    r"(?:(PASS: Slowest request took)|Slowest request took too long:) (\d+\.\d{6})s\n"
    r"(?:(PASS: Stddev is)|Stddev too high:) (\d+\.\d{6})s\n"
    r"(PASS|FAIL)\n\Z"
)
# With the small load, the rate must exceed 135 writes/s. The printed rate is one more than its integer part.
_RATE_MIN, _SLOWEST_MAX_S, _STDDEV_MAX_S = 136, 0.5, 0.1


def check_verdict(stdout: str, code: int) -> str:
    """Assert that no request has failed, and that the verdict fits the figures. Return the output before them."""
    found = _ENDING.search(stdout)
    assert found, stdout
    before = stdout[: found.start()]
    assert "FAIL" not in before, stdout
    passed = [bool(text) for text in found.group(1, 3, 5)]
    rate, slowest_s, stddev_s = map(float, found.group(2, 4, 6))
    assert rate > 1, stdout
    assert 0 < stddev_s < slowest_s, stdout
    for has_passed, margin in zip(
        passed, (rate - _RATE_MIN, _SLOWEST_MAX_S - slowest_s, _STDDEV_MAX_S - stddev_s), strict=True
    ):
        assert has_passed == (margin > 0) or margin == 0, stdout  # a rounded figure at the limit fits both verdicts
    assert (found[7], code) == (("PASS", 0) if all(passed) else ("FAIL", 1)), stdout
    return before


def without_figures(text: str) -> str:
    """Replace each number. The memory used is a difference of resident sizes, so it can be negative."""
    return re.sub(r"((?<=memory used : )-)?\d+(\.\d+)?", "#", text)
