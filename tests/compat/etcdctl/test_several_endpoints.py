"""A command that asks several endpoints reports each of them, also if the login fails at one."""

import json
from collections.abc import Callable
from subprocess import CompletedProcess
from types import SimpleNamespace
from typing import Any

import pytest

from quorate import errors
from quorate.cli.etcdctl.session import CallError, Session
from quorate.cli.etcdctl.v2.cluster import Cluster
from quorate.client import BlockingClient
from quorate.client.direct import DirectConnection
from quorate.testing import EmbeddedMember
from quorate.wire import grpc
from tests.support.in_process import etcdctl

DOWN = "127.0.0.1:1"
Run = Callable[..., CompletedProcess[str]]


@pytest.fixture(params=["--user=root:pw", "--user=root --password=pw", "--auth-jwt-token=x", ""])
def run(request: pytest.FixtureRequest, etcd: EmbeddedMember, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Run etcdctl against an endpoint that times out at once, followed by a running member."""
    connection = Session.connection

    def connect(session: Session, until_s: float | None) -> DirectConnection:
        if session.endpoints == [DOWN]:
            raise grpc.DEADLINE
        return connection(session, until_s)

    monkeypatch.setattr(Session, "connection", connect)
    flags = [*request.param.split(), "--dial-timeout=60s", "--command-timeout=60s"]
    both = SimpleNamespace(endpoint=f"{DOWN},{etcd.endpoint}")
    return lambda *words: etcdctl(both, *flags, *words)


def test_health_has_a_result_for_each_endpoint(run: Run, etcd: EmbeddedMember) -> None:
    done = run("endpoint", "health", "-w", "json")
    assert {each["endpoint"]: each["health"] for each in json.loads(done.stdout)} == {DOWN: False, etcd.endpoint: True}
    assert done.returncode == 1


@pytest.mark.parametrize("command", ["endpoint status", "endpoint hashkv", "defrag"])
def test_command_continues_after_a_failed_endpoint(command: str, run: Run, etcd: EmbeddedMember) -> None:
    done = run(*command.split())
    assert etcd.endpoint in done.stdout
    assert [DOWN in line for line in done.stderr.splitlines() if line.startswith("Failed to")] == [True]
    assert done.returncode == 1


def test_move_leader_finds_the_leader_after_a_failed_endpoint(run: Run, etcd: EmbeddedMember) -> None:
    with BlockingClient(etcd.endpoint) as client:
        done = run("move-leader", f"{client.status().leader:x}")
    assert done.returncode == 0, done.stderr
    assert f"Failed to get the status of endpoint {DOWN}" in done.stderr


def test_v2_command_continues_after_a_learner(etcd: EmbeddedMember, monkeypatch: pytest.MonkeyPatch) -> None:
    ask = Cluster._ask

    def refuse(cluster: Cluster, endpoint: str, *call: Any) -> Any:
        if endpoint == f"http://{DOWN}":
            raise CallError(errors.NOT_SUPPORTED_FOR_LEARNER)
        return ask(cluster, endpoint, *call)

    monkeypatch.setattr(Cluster, "_ask", refuse)
    both = SimpleNamespace(endpoint=f"{DOWN},{etcd.endpoint}")
    assert "cluster is healthy" in etcdctl(both, "--timeout=60s", "--total-timeout=60s", "cluster-health").stdout
