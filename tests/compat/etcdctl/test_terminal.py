"""Interactive features of etcdctl: shell completion, and progress bars and hints that appear only on a terminal."""

import functools
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.compat.etcdctl.comparison import ClientComparison
from tests.support.oracle import environment, running, upstream_binary
from tests.support.ports import free_port
from tests.support.terminal import Terminal

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]
V3 = {"ETCDCTL_API": "3"}
ETCDCTL = [sys.executable, "-m", "quorate.cli.etcdctl.main"]


def on_terminal(words: Sequence[str], cwd: str | Path, env: dict[str, str] | None = None) -> Terminal:
    inherited = {name: value for name, value in environment().items() if name != "NO_COLOR"}
    return Terminal(words, {**inherited, "COLUMNS": "100", **(env or {})}, columns=100, cwd=cwd, term="xterm")


def run_on_terminal(clients: ClientComparison, *words: str, env: dict[str, str] | None = None) -> tuple[str, int]:
    member = clients.quorate_on_upstream.member
    with on_terminal([*ETCDCTL, f"--endpoints={member.endpoint}", *words], member.owned, env) as terminal:
        code = terminal.end()
        return terminal.output, code


@pytest.mark.tier("release")
def test_output_on_terminal_equals_output_in_pipe(clients: ClientComparison) -> None:
    """The output must not change on a terminal, because scripts that use `kubectl exec -it` or `expect` parse it."""
    clients.quorate_on_upstream.run(["put", "k", "v"])
    for words in (["member", "list"], ["get", "k"], ["user", "list"], ["lease", "list"], ["alarm", "list"]):
        piped = clients.quorate_on_upstream.run(words)
        assert run_on_terminal(clients, *words) == (piped.stdout, 0)
    health, _ = run_on_terminal(clients, "endpoint", "health")
    assert re.fullmatch(r"127.0.0.1:\d+ is healthy: successfully committed proposal: took = [\d.]+m?s\n", health)


def test_errors_include_hint_only_on_terminal(clients: ClientComparison) -> None:
    text, code = run_on_terminal(clients, "lease", "revoke", "1234")
    assert code == 1
    warning, error, advice = text.splitlines()
    assert json.loads(warning)["msg"] == "retrying of unary invoker failed"
    assert error == "Error: failed to revoke lease (etcdserver: requested lease not found)"
    assert advice == "  Try: list the active leases with `etcdctl lease list`"
    assert (
        "  Try: use `etcdctl endpoint health --cluster`, or set"
        in run_on_terminal(clients, "cluster-health", env=V3)[0]
    )
    assert "set ETCDCTL_API=2 for the v2 flags" in run_on_terminal(clients, "--ca-file=x", "member", "list", env=V3)[0]
    dead = [*ETCDCTL, f"--endpoints=127.0.0.1:{free_port()}", "--command-timeout=200ms", "get", "k"]
    with on_terminal(dead, clients.quorate_on_upstream.member.owned) as terminal:
        terminal.end()
    assert "  Try: check that the member is running" in terminal.output
    piped = clients.quorate_on_upstream.run(["lease", "revoke", "1234"])
    assert "Try" not in piped.stderr


def test_snapshot_commands_show_progress_bar_only_on_terminal(clients: ClientComparison) -> None:
    clients.quorate_on_upstream.run(["put", "big", "v" * 100_000])
    text, code = run_on_terminal(clients, "snapshot", "save", "seen.db", env={"NO_COLOR": "1"})
    assert code == 0
    assert re.search(r"\d+ kB / \d+ kB \[=+\] +100\.00% 0s\n", text), text
    assert "\nSnapshot saved at seen.db\n" in text
    text, code = run_on_terminal(clients, "snapshot", "restore", "seen.db", "--data-dir=seen")
    assert code == 0, text
    assert re.search(r"\d+ kB / \d+ kB \[=+\] +100\.00% 0s\n", text), text
    piped = clients.quorate_on_upstream.run(["snapshot", "save", "piped.db"])
    assert "100.00%" not in piped.stdout + piped.stderr


def test_watch_on_terminal_reports_lost_connection_and_resumes() -> None:
    with (
        running("quorate") as member,
        on_terminal([*ETCDCTL, f"--endpoints={member.endpoint}", "watch", "k", "--rev=1"], member.owned) as terminal,
    ):
        put = [upstream_binary("etcdctl"), f"--endpoints={member.endpoint}", "put", "k"]
        subprocess.run([*put, "first"], check=True, capture_output=True)
        terminal.expect("first\n")
        member.stop()
        terminal.expect("connection lost; the watch will resume from revision 3")
        member.start()
        subprocess.run([*put, "second"], check=True, capture_output=True)
        terminal.expect("second\n")
        assert terminal.output.count("connection lost") == 1
        assert terminal.output.count("PUT\nk\n") == 2
        subprocess.run([*put[:2], "del", "k"], check=True, capture_output=True)
        terminal.expect("DELETE\nk\n\n")


@functools.cache
def bash_completion(program: str) -> str:
    words = [sys.executable, "-m", f"quorate.cli.{program}.main", "completion", "bash"]
    return subprocess.run(words, env=environment(), check=True, capture_output=True, text=True).stdout


@pytest.mark.parametrize(
    ("typed", "completed"),
    [
        ("etcdctl lease gr", "etcdctl lease grant "),
        ("etcdctl make", "etcdctl make-mirror "),
        ("etcdctl get --pri", "etcdctl get --print-value-only "),
        ("etcdctl --endpoints=a:1 snapshot sa", "etcdctl --endpoints=a:1 snapshot save "),
        ("etcdctl --write-out pro", "etcdctl --write-out protobuf "),
        ("etcdctl -w json endpoint heal", "etcdctl -w json endpoint health "),
        ("etcdutl snap", "etcdutl snapshot "),
    ],
)
def test_bash_completes_commands_and_flags(
    clients: ClientComparison, tmp_path: Path, typed: str, completed: str
) -> None:
    for name in ("etcdctl", "etcdutl"):
        (tmp_path / name).write_text(bash_completion(name))
    assert (
        clients.quorate_on_upstream.run(["completion", "bash"], endpoint=False).stdout
        == (tmp_path / "etcdctl").read_text()
    )
    env = {"PS1": "ready> ", "HOME": str(tmp_path)}
    with on_terminal(["bash", "--norc", "--noprofile", "-i"], tmp_path, env) as shell:
        shell.expect("ready> ")
        shell.type("bind 'set enable-bracketed-paste off'; . ./etcdctl; . ./etcdutl; echo sourced-$?\n")
        shell.expect("sourced-0\nready> ")
        shell.type(f"{typed}\t")
        shell.expect(completed)


@pytest.mark.parametrize("name", ["zsh", "fish"])
def test_zsh_and_fish_completion_scripts_are_valid(clients: ClientComparison, tmp_path: Path, name: str) -> None:
    """The syntax is checked only if the shell is installed."""
    script = clients.quorate_on_upstream.run(["completion", name], endpoint=False).stdout
    assert {"keep-alive", "print-value-only", "grant"} <= set(re.findall(r"[\w-]+[\w]", script.replace("--", " ")))
    found = shutil.which(name)
    if found is not None:
        (tmp_path / "script").write_text(script)
        subprocess.run([found, "-n", str(tmp_path / "script")], check=True, capture_output=True)
