"""A member reuses the heap of a large response, and returns it to the kernel soon after."""

import platform
import subprocess
import sys

import pytest

from tests.support.oracle import ROOT, environment

PROGRAM = """
import mmap, sys, types
from quorate.runtime.startup.heap import keep_free_heap
from quorate.interfaces import Loop

def resident_mib():
    with open("/proc/self/statm", "rb", buffering=0) as file:
        return int(file.read(100).split()[1]) * mmap.PAGESIZE >> 20

timers = []
loop = types.SimpleNamespace(later=lambda _delay, call: timers.append(call), supervisor=Loop().supervisor)
keep_free_heap(loop, int(sys.argv[1]) << 20)
before = resident_mib()
for _ in range(2):
    page = [b"v" * (1 << 20) for _ in range(20)]
    del page
    kept = resident_mib() - before
    timers.pop()()
print(kept, resident_mib() - before)
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
@pytest.mark.parametrize(("limit_mib", "kept_mib"), [(0, range(18, 23)), (128, range(-1, 10))])
def test_free_heap_is_kept_within_its_share_until_the_timer_returns_it(limit_mib, kept_mib):
    env = environment({"PYTHONPATH": str(ROOT / "src")})
    kept, idle = map(int, subprocess.check_output([sys.executable, "-c", PROGRAM, str(limit_mib)], env=env).split())
    assert kept in kept_mib
    assert idle <= 3
