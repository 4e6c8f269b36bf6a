"""Every command and flag of upstream's etcdctl has a run here or a test elsewhere."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from quorate.cli.etcdctl.commands import GLOBAL_FLAGS, ROOT
from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import Flag
from tests.compat.etcdctl import matrix
from tests.compat.etcdctl.matrix import ELSEWHERE, GLOBALS, HOLES, RUNS, Run
from tests.compat.etcdctl.twins import Twins
from tests.support.oracle import old_real

pytestmark = [pytest.mark.oracle, pytest.mark.process]
HERE = Path(__file__).parent


@pytest.fixture(scope="module")
def prepared(twins: Twins) -> Twins:
    for line in matrix.BEFORE:
        twins.run(*line.split(), code=0)
    return twins


@pytest.fixture
def filled(prepared: Twins) -> Twins:
    prepared.run("txn", stdin=matrix.KEYS, code=0)
    return prepared


def compare(twins: Twins, before: list[str], run: Run) -> None:
    words = [*before, *run.words.split()]
    endpoint = "--endpoints" not in run.words
    if run.only_code:
        found = twins.all(*words, stdin=run.stdin, env=dict(run.env), endpoint=endpoint)
        assert [each.code for each in found] == 3 * [found[0].code], words
    else:
        twins.run(*words, stdin=run.stdin, env=dict(run.env), endpoint=endpoint, sort=run.sort)


@pytest.mark.parametrize("command", list(RUNS))
def test_command(filled: Twins, command: str) -> None:
    for run in RUNS[command]:
        compare(filled, command.split(), run)


@pytest.mark.parametrize("flag", list(GLOBALS))
def test_global_flag(filled: Twins, flag: str) -> None:
    for run in GLOBALS[flag]:
        compare(filled, [], run)


def test_nothing_is_left_out() -> None:
    """A hole needs a reason in HOLES, and a reason needs a hole."""
    names = {"": ["", *matrix.real_flags("")]}
    for command in matrix.real_commands():
        names[command] = ["", *matrix.real_flags(command)]
    nowhere = [
        f"{command} --{flag}" if flag else command
        for command, flags in names.items()
        for flag in flags
        if (command or flag) and not matrix.proof(command, flag)
    ]
    assert nowhere == []
    assert set(RUNS) | set(ELSEWHERE) | set(HOLES) <= {
        *names, *names[""], *[f"{command} --{flag}" for command, flags in names.items() for flag in flags if command],
    }  # fmt: skip


def test_the_named_tests_exist() -> None:
    for where in {*ELSEWHERE.values()}:
        file, _, test = where.partition("::")
        assert f"\ndef {test}(" in (HERE / file).read_text(), where


def test_what_ours_has_more_is_named() -> None:
    """What help hides is ours alone; what it shows beyond real etcd's is a newer etcd's."""
    quorate = {path: flags for path, flags, _ in walk(ROOT)}
    hidden = {path for path, _, own in walk(ROOT) if own}
    upstream = {command: set(matrix.real_flags(command)) for command in matrix.real_commands()}
    assert set(upstream) <= set(quorate)
    more = {command: quorate[command] - flags for command, flags in upstream.items() if quorate[command] != flags}
    assert all(flags <= quorate[command] for command, flags in upstream.items())
    own_globals = {flag.name for flag in GLOBAL_FLAGS} - set(matrix.real_flags(""))
    if old_real():
        assert set(quorate) - set(upstream) - hidden == set(matrix.NEWER) - set(RUNS)
        assert more == {
            "del": {"range"},
            "get": {"min-create-rev", "max-create-rev", "min-mod-rev", "max-mod-rev", "stream"},
            "make-mirror": {"rev", "max-txn-ops"},
            "member list": {"consistency"},
            "snapshot restore": {"bump-revision", "mark-compacted", "initial-memory-map-size"},
        }
        assert own_globals == set(matrix.NEWER_GLOBALS)
    else:
        assert set(quorate) - set(upstream) - hidden == set()
        assert more == {"defrag": {"data-dir"}}  # until 3.5
        assert own_globals == set()


def walk(
    command: Command, path: str = "", above: Sequence[Flag] = (), hidden: bool = False
) -> Iterator[tuple[str, set[str], bool]]:
    """Yield the path of each command below one, its flags that help shows, and whether help hides the command."""
    flags = [] if command is ROOT else [*above, *command.flags]
    if not command.commands:
        yield path, {flag.name for flag in flags if not flag.hidden}, hidden
    for each in command.commands:
        yield from walk(each, f"{path} {each.name}".strip(), flags, hidden or each.hidden)
