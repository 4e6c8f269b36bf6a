"""Tests that each example command in docs/start/tour.md prints the output that the page shows."""

import os
import re
import shlex
import stat
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from quorate.testing import EmbeddedMember
from tests.e2e.docs.samples import as_pattern
from tests.support.oracle import QUORATE, QUORATE_ETCDCTL, QUORATE_ETCDUTL, ROOT, Member, environment
from tests.support.waiting import until

INDENT = "    "
PAGE = ROOT / "docs/start/tour.md"


def tour() -> list[tuple[str, str]]:
    """Return the example commands of the tour, each with its documented output."""
    text = PAGE.read_text().split("## From the shell")[1].split("\n## ")[0]
    found: list[tuple[str, str]] = []
    for line in text.splitlines():
        if line.startswith(f"{INDENT}$ "):
            found.append((line.removeprefix(f"{INDENT}$ "), ""))
        elif found and (line.startswith(INDENT) or not line):
            found[-1] = (found[-1][0], found[-1][1] + line.removeprefix(INDENT) + "\n")
    return [(command, output.rstrip("\n") + "\n" if output.strip() else "") for command, output in found]


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[Member]:
    """A member with the settings that the Makefile exports for `make run`, on free loopback ports."""
    settings = re.findall(r"^run: export (\w+) *[?:]?= *(.*)", (ROOT / "Makefile").read_text(), re.MULTILINE)
    assert settings
    with closing(Member("quorate", f"{tmp_path}/default.etcd", name="default")) as member:
        member.env = {name: re.sub(r"://[^/,]+", "://127.0.0.1:0", value) for name, value in settings}
        member.start()
        until((tmp_path / "default.etcd/member/console").exists, why="the console did not start")
        yield member


def test_python_example_prints_the_watched_value(capsys: pytest.CaptureFixture[str]) -> None:
    text = PAGE.read_text().split("## From Python\n")[1].split("\n## ")[0]
    code = "\n".join(line.removeprefix(INDENT) for line in text.splitlines() if line.startswith(INDENT))
    with EmbeddedMember() as etcd:
        exec(compile(code.replace("127.0.0.1:2379", etcd.endpoint), PAGE, "exec"), {})
    assert capsys.readouterr().out == "b'hello'\n"


@pytest.mark.tier("ci")
@pytest.mark.process
def test_tour_commands_print_their_documented_output(etcd: Member, tmp_path: Path) -> None:
    commands = tour()
    assert len(commands) > 5
    for name, command in {"etcdctl": QUORATE_ETCDCTL, "etcdutl": QUORATE_ETCDUTL, "quorate": QUORATE}.items():
        tool = tmp_path / "bin" / name
        tool.parent.mkdir(exist_ok=True)
        tool.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        tool.chmod(tool.stat().st_mode | stat.S_IXUSR)
    env = environment({"PATH": f"{tmp_path}/bin:{os.environ['PATH']}", "ETCDCTL_ENDPOINTS": etcd.endpoint})
    for command, output in commands:
        script = command.replace("127.0.0.1:2379", etcd.endpoint)
        if script.endswith("# Ctrl-C stops it"):
            assert printed_by_watch(script, output, env, tmp_path) == output, command
            continue
        done = subprocess.run(
            ["bash", "-c", script], capture_output=True, text=True, check=False, env=env, cwd=tmp_path, timeout=60
        )
        assert done.returncode == 0, (command, done.stdout, done.stderr)
        if output:
            printed = done.stdout.rstrip("\n") + "\n"
            assert re.fullmatch(as_pattern(output), printed), f"{command} printed:\n{printed}"
        else:
            assert done.stdout, command
    assert (tmp_path / "backup.db").exists()


def printed_by_watch(script: str, expected: str, env: dict[str, str], folder: Path) -> str:
    """Run a watch command until its output is as long as `expected`, then stop it and return the output."""
    with (folder / "printed").open("w") as file:
        process = subprocess.Popen(["bash", "-c", f"exec {script}"], stdout=file, env=env, cwd=folder)
    try:
        deadline = time.monotonic() + 20
        while len((folder / "printed").read_text()) < len(expected) and time.monotonic() < deadline:
            time.sleep(0.05)
    finally:
        process.terminate()
        process.wait(10)
    return (folder / "printed").read_text()
