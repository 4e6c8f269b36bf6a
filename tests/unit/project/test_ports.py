"""No two tests get the same loopback port."""

from __future__ import annotations

import socket
import sys
from contextlib import closing

import pytest

from quorate.testing import EmbeddedCluster
from tests.support import ports
from tests.support.oracle import ROOT, run
from tests.support.ports import free_port


def reserve_in_subprocess(candidates: range) -> str:
    program = f"from tests.support import ports; ports.RANGES = [{candidates}]; print(ports.free_port())"
    done = run(sys.executable, "-c", program, cwd=ROOT)
    return done.stdout + done.stderr


def test_another_process_gets_none_of_the_reserved_ports() -> None:
    first = free_port(3)
    assert "no loopback port is free" in reserve_in_subprocess(range(first, first + 3))


def test_embedded_members_reserve_their_ports() -> None:
    with closing(EmbeddedCluster()) as cluster:
        port = cluster.members[2].peer_port
        assert "no loopback port is free" in reserve_in_subprocess(range(port, port + 1))


def test_next_range_is_used_if_the_ports_are_reserved_or_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        unusable = [free_port(), listener.getsockname()[1]]
        monkeypatch.setattr(ports, "RANGES", [*(range(port, port + 1) for port in unusable), *ports.RANGES])
        assert free_port() not in unusable
