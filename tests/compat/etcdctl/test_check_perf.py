"""The rate and the verdict of `etcdctl check perf`, in virtual time and with given latencies."""

import asyncio
import itertools
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from quorate.cli.etcdctl import check
from quorate.cli.framework.program import ExitError
from tests.compat.etcdctl.check_output import check_verdict
from tests.sim.archive.loop import VirtualLoop

pytestmark = pytest.mark.tier("release")


@pytest.mark.parametrize(
    ("latencies_s", "expected"),
    [
        ([0.01, 0.02], "PASS: Throughput is 151 writes/s"),
        ([0.38, 0.4], "FAIL: Throughput too low"),
        ([0.51] + [0.01] * 999, "Slowest request took too long: 0.510"),
        ([0.01, 0.23], "Stddev too high: 0.110"),
    ],
)
def test_verdict_follows_from_the_latencies(latencies_s: list[float], expected: str, monkeypatch) -> None:
    clock, latencies, printed = SimpleNamespace(now_us=0), itertools.cycle(latencies_s), []
    loop, client = VirtualLoop(clock), AsyncMock()
    client.range.return_value.kvs = []
    client.put = lambda *_, **__: asyncio.sleep(next(latencies))

    def with_clients(_context, count, body):
        task = loop.create_task(body([client] * count))
        while not task.done():
            clock.now_us = loop.due_us
            loop.run_until_idle()
        loop.close()
        return task.result()

    monkeypatch.setattr(check, "with_clients", with_clients)
    monkeypatch.setattr(check, "time", SimpleNamespace(perf_counter=loop.time))
    context = SimpleNamespace(text={"load": "s", "prefix": "p/"}.get, on=lambda _: False, print=printed.append)
    code = 0
    try:
        check.perf(context)
    except ExitError as error:
        code = error.status
    assert check_verdict("".join(printed), code) == ""
    assert expected in "".join(printed)
    assert code == (0 if expected.startswith("PASS") else 1)
