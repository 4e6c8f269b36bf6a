"""The arguments of `python -m bench.instructions`."""

import sys
from pathlib import Path

import pytest

from bench import instructions


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("etcd", "name a second build"),
        ("etcd v9", "v9 is not the etcd command"),
        ("etcd etcd upd", "no row matches 'upd'"),
        ("etcd etcd delay", "no row matches 'delay'"),
        ("etcd etcd --scale=0", "invalid"),
    ],
)
def test_arguments_that_would_compare_nothing_are_refused(
    words: str, error: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in ("etcd", "python"):
        (tmp_path / name).touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["instructions", *words.split()])
    with pytest.raises(SystemExit, match="2"):
        instructions.main()
    assert error in capsys.readouterr().err
