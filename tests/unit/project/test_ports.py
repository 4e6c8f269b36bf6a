"""No two tests get the same loopback port."""

import os
import socket
import sys
from contextlib import closing
from pathlib import Path

from quorate.testing import EmbeddedCluster, ports
from tests.support.oracle import ROOT, run
from tests.support.ports import free_port


def reserve_in_subprocess(candidates: range) -> str:
    program = f"from quorate.testing.ports import free_port; print(free_port(ranges=[{candidates}]))"
    done = run(sys.executable, "-c", program, cwd=ROOT)
    return done.stdout + done.stderr


def test_another_process_gets_none_of_the_reserved_ports() -> None:
    first = free_port(3)
    assert "no loopback port is free" in reserve_in_subprocess(range(first, first + 3))


def test_embedded_members_reserve_their_ports() -> None:
    with closing(EmbeddedCluster()) as cluster:
        port = cluster.members[2].peer_port
        assert "no loopback port is free" in reserve_in_subprocess(range(port, port + 1))


def test_next_range_is_used_if_the_ports_are_reserved_or_bound() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        unusable = [free_port(), listener.getsockname()[1]]
        assert free_port(ranges=[*(range(port, port + 1) for port in unusable), ports.PORTS]) not in unusable


def test_given_ports_are_reserved_until_the_cluster_is_garbage_collected(tmp_path: Path) -> None:
    cluster = EmbeddedCluster(data_dir=tmp_path, peer_port=1)  # never started; no other test picks these ports
    assert not ports.reserve(3)
    del cluster
    assert run(sys.executable, "-c", "from quorate.testing.ports import reserve; print(reserve(3))").stdout == "True\n"


def test_ports_are_reserved_within_the_process_if_the_shared_file_is_unusable(tmp_path: Path) -> None:
    (tmp_path / f"quorate-test-ports-{os.getuid()}").symlink_to(tmp_path / "target")
    program = "from quorate.testing.ports import reserve; print(reserve(1), reserve(1))"
    assert run(sys.executable, "-c", program, env={"TMPDIR": str(tmp_path)}).stdout == "True False\n"
    assert not (tmp_path / "target").exists()
