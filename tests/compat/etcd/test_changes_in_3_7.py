"""Where etcd 3.7 differs from 3.5.1 in flags and messages, Quorate follows 3.7."""

import json
from pathlib import Path

import pytest

from tests.compat.etcd.commands import failure, run
from tests.support.oracle import Member, quorate_command, running, upstream_release
from tests.support.ports import free_port

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

REFUSED = [
    ["--v2-deprecation=not-yet"],
    ["--listen-client-urls=http://127.0.0.1:1", "--advertise-client-urls=http://:1"],
    ["--listen-peer-urls=http://127.0.0.1:1", "--initial-advertise-peer-urls=http://:1"],
]


@pytest.mark.parametrize("words", REFUSED, ids=" ".join)
def test_flags_that_3_7_rejects_fail_with_same_error(words: list[str], tmp_path: Path) -> None:
    assert failure(run(quorate_command(), words, tmp_path)) == failure(
        run([upstream_release("3.7", "etcd")], words, tmp_path)
    )


def test_member_can_advertise_unix_socket() -> None:
    with running("quorate") as plain:
        socket = f"unix://{plain.owned}/member.sock"
        flags = [f"--listen-client-urls={plain.url},{socket}", f"--advertise-client-urls={socket}"]
        plain.stop()
        plain.flags = flags
        plain.start()
        (listed,) = json.loads(plain.etcdctl("member", "list", "-w", "json").stdout)["members"]
        assert listed["clientURLs"] == [socket]


def test_startup_log_line_has_upstream_fields() -> None:
    found = []
    for kind in ("3.7", "quorate"):
        with running(kind) as member:
            lines = [json.loads(line) for line in member.log().splitlines() if line[:1] == "{"]
            found.append(next(line for line in lines if line["msg"] == "starting an etcd server"))
    upstream, quorate = found
    missing = {name for name in set(upstream) - set(quorate) if not name.startswith("discovery-")}
    assert missing == {"git-sha", "go-version", "max-cpu-set", "max-cpu-available"}
    named = ("interval", "retention", "check", "v2-deprecation", "local-address", "max-")
    values = [
        {name: each[name] for name in upstream if name in quorate and any(part in name for part in named)}
        for each in found
    ]
    assert values[1] == values[0]


@pytest.mark.parametrize("name", ["gateway", "grpc-proxy"])
def test_proxy_flags_may_precede_start_subcommand(name: str) -> None:
    port = free_port()
    for kind in ("3.7", "quorate"):
        member = Member(kind)
        command = quorate_command() if kind == "quorate" else [upstream_release("3.7", "etcd")]
        words = [name, "--endpoints=127.0.0.1:1", "--listen-addr", f"127.0.0.1:{port}", "start", "--no-such-flag"]
        done = run(command, words, Path(member.owned))
        assert done.returncode == 1
        assert "unknown flag: --no-such-flag" in done.stderr
        assert f"etcd {name} start [flags]" in done.stderr
        member.close()
