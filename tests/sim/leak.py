"""A simulated cluster whose members limit a leaking prefix."""

from dataclasses import replace

import pytest

from quorate import errors
from quorate.client import ops
from quorate.proto import rpc_pb2 as pb
from quorate.sim.history import Op
from quorate.sim.plan import Plan
from tests.sim.cluster import QUOTA, VALUE, Cluster


def limit_growth(monkeypatch: pytest.MonkeyPatch) -> dict[str, bool]:
    """Return the settings with which members start."""
    chosen, config = {"limit_prefix_growth": True}, Plan.server_config
    monkeypatch.setattr(Plan, "server_config", lambda *args: replace(config(*args), **chosen))
    return chosen


def refused(op: Op) -> bool:
    """Return whether the limit has refused a write. No other error is expected."""
    if op.error is not None:
        assert 'cannot create keys under "/leak/"' in op.error.text
        assert op.error.code == errors.RESOURCE_EXHAUSTED
    return op.error is not None


def leaked(value: bytes = VALUE, cluster: Cluster | None = None) -> Cluster:
    """Return a cluster in which a client has created keys until it was refused."""
    cluster = cluster or Cluster()
    cluster.put("/other/key")
    warnings, number = set(), 0
    while True:
        puts = [ops.put(f"/leak/{number + each}", value) for each in range(len(VALUE) // len(value))]
        if refused(cluster.call(pb.TxnRequest(success=puts), cluster.followers[0])):
            break
        number += len(puts)
        warnings |= set(cluster.warnings())
        cluster.run(0.08)
    assert "prefix-growth" in warnings
    assert 0.8 * QUOTA < cluster.server.backend.size_of_data() < 0.95 * QUOTA
    return cluster
