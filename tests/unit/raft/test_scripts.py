"""etcd-io/raft's data-driven scripts, which `make upstream` copies from its Go module (see tools/raft_scripts.py)."""

import os
from pathlib import Path

import pytest

from tools import raft_scripts

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
FOLDER = Path(os.environ.get("QUORATE_RAFT_SCRIPTS") or CACHE / "quorate" / "raft-of-etcd-3.7.4")
SCRIPTS = raft_scripts.find_scripts(FOLDER, []) if FOLDER.is_dir() else []


@pytest.mark.tier("ci")
@pytest.mark.skipif(not SCRIPTS, reason=f"no raft scripts in {FOLDER}; make upstream, which needs Go, fetches them")
@pytest.mark.parametrize("path", SCRIPTS, ids=[str(path.relative_to(FOLDER)) for path in SCRIPTS])
def test_upstream_raft_script_produces_the_expected_output(path: Path) -> None:
    difference = raft_scripts.run_script(path)
    assert not difference, "\n" + difference


def test_script_runner_reports_differing_output(tmp_path: Path) -> None:
    script = tmp_path / "single.txt"
    script.write_text("# a claim\nadd-nodes 1 voters=(1) index=3\n----\nok\n\nraft-log 1\n----\nnothing\n")
    difference = raft_scripts.run_script(script)
    assert "+INFO 1 became follower at term 0" in difference
    assert "+log is empty: first index=4, last index=3" in difference
    assert "-nothing" in difference


def test_script_parser_reads_commands_options_and_expected_output(tmp_path: Path) -> None:
    text = "# c\ncmd 1 a=(1, 2) b=x \\\n  c=y\nin\n----\nout\n\nother\n----\n----\none\n\ntwo\n----\n----\n"
    first, second = raft_scripts.parse(text)
    assert (first.command, first.words, first.data, first.expected) == ("cmd", ["1"], "in", "out")
    assert first.options == {"a": ["1", "2"], "b": ["x"], "c": ["y"]}
    assert (second.command, second.expected) == ("other", "one\n\ntwo")
