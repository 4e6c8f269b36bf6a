"""Where etcd 3.7 differs from 3.5.1 in flags and messages, Quorate follows 3.7."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.compat.etcd.test_command import failure, run
from tests.support.oracle import Member, free_port, our_command, real_release, running

pytestmark = [pytest.mark.oracle, pytest.mark.process]

REFUSED = [
    ["--v2-deprecation=not-yet"],
    ["--listen-client-urls=http://127.0.0.1:1", "--advertise-client-urls=http://:1"],
    ["--listen-peer-urls=http://127.0.0.1:1", "--initial-advertise-peer-urls=http://:1"],
]


@pytest.mark.parametrize("words", REFUSED, ids=" ".join)
def test_refused_words(words: list[str], tmp_path: Path) -> None:
    assert failure(run(our_command(), words, tmp_path)) == failure(run([real_release("3.7", "etcd")], words, tmp_path))


def test_a_member_advertises_a_socket() -> None:
    with running("ours") as plain:
        socket = f"unix://{plain.owned}/member.sock"
        flags = [f"--listen-client-urls={plain.url},{socket}", f"--advertise-client-urls={socket}"]
        plain.stop()
        plain.flags = flags
        plain.start()
        (listed,) = json.loads(plain.etcdctl("member", "list", "-w", "json").stdout)["members"]
        assert listed["clientURLs"] == [socket]


def test_the_line_at_the_start_has_etcd_s_fields() -> None:
    found = []
    for kind in ("3.7", "ours"):
        with running(kind) as member:
            lines = [json.loads(line) for line in Path(member.log_path).read_text().splitlines() if line[:1] == "{"]
            found.append(next(line for line in lines if line["msg"] == "starting an etcd server"))
    real, ours = found
    missing = {name for name in set(real) - set(ours) if not name.startswith("discovery-")}
    assert missing == {"git-sha", "go-version", "max-cpu-set", "max-cpu-available"}
    named = ("interval", "retention", "check", "v2-deprecation", "local-address", "max-")
    values = [
        {name: each[name] for name in real if name in ours and any(part in name for part in named)} for each in found
    ]
    assert values[1] == values[0]


@pytest.mark.parametrize("name", ["gateway", "grpc-proxy"])
def test_flags_may_stand_before_start(name: str) -> None:
    port = free_port()
    for kind in ("3.7", "ours"):
        member = Member(kind)
        command = our_command() if kind == "ours" else [real_release("3.7", "etcd")]
        words = [name, "--endpoints=127.0.0.1:1", "--listen-addr", f"127.0.0.1:{port}", "start", "--no-such-flag"]
        done = run(command, words, Path(member.owned))
        assert done.returncode == 1
        assert "unknown flag: --no-such-flag" in done.stderr
        assert f"etcd {name} start [flags]" in done.stderr
        member.close()
