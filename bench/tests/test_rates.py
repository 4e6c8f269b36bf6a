"""The report and the exit status of `python -m bench.rates`, with fake members."""

import sys
from contextlib import nullcontext
from unittest.mock import MagicMock, Mock

import pytest

from bench import rates
from bench.kubernetes.processes import BenchmarkError


@pytest.fixture
def run(monkeypatch, tmp_path):
    """Return a function that runs the benchmark on two rows. `measure` takes the place of each measurement."""
    for name in ("etcd", "python"):
        (tmp_path / name).touch()
    for name in ("Testbed", "common_python", "wait_until_idle", "is_leader"):
        monkeypatch.setattr(rates, name, MagicMock())
    monkeypatch.setattr(rates, "workspace", nullcontext)

    def run(measure, *flags):
        monkeypatch.setattr(rates.Step, "rate", measure)
        monkeypatch.setattr(sys, "argv", ["rates", *[f"{tmp_path}/etcd"] * 2, "leader/list", *flags])
        return rates.main()

    return run


@pytest.mark.parametrize(("flags", "end"), [([], "0.100-0.100 6"), (["--rounds=2", "--scale=2", "--keys=64"], "- 2")])
def test_low_rate_is_reported_and_does_not_fail(run, capsys, flags, end):
    old_first, new_first = [1000, 100, 2000, 200], [100, 1000, 200, 2000]
    assert run(Mock(side_effect=(old_first + new_first) * 3), *flags) == 0
    assert [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()[2:]] == [
        f"leader/list/1 cold 1,000 100 0.100 {end}",
        f"leader/list/1 2,000 200 0.100 {end}",
    ]


def test_failed_measurement_fails_the_run(run, capsys):
    assert run(Mock(side_effect=[1000, BenchmarkError("member m1 has exited")])) == 1
    assert capsys.readouterr().err == "member m1 has exited\n"
