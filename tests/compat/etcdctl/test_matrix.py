"""Every command and flag of upstream's etcdctl is tested, either here or by a test that matrix.py names."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from quorate.cli.etcdctl.commands import GLOBAL_FLAGS, ROOT
from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import Flag
from quorate.client import ops
from tests.compat.etcdctl import matrix
from tests.compat.etcdctl.comparison import ClientComparison
from tests.compat.etcdctl.matrix import ELSEWHERE, GLOBALS, HOLES, RUNS, Run

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]
HERE = Path(__file__).parent


@pytest.fixture(scope="module")
def prepared(clients: ClientComparison) -> ClientComparison:
    for line in matrix.SETUP_COMMANDS:
        clients.run(*line.split(), code=0)
    return clients


@pytest.fixture
def filled(prepared: ClientComparison) -> ClientComparison:
    prepared.prepare(lambda client: client.txn([], [ops.put(*item) for item in matrix.KEYS.items()], []))
    return prepared


def compare(clients: ClientComparison, before: list[str], run: Run) -> None:
    words = [*before, *run.words.split()]
    endpoint = "--endpoints" not in run.words
    if run.only_code:
        found = clients.outcomes(*words, stdin=run.stdin, env=dict(run.env), endpoint=endpoint)
        assert [each.code for each in found] == 3 * [found[0].code], words
    else:
        clients.run(*words, stdin=run.stdin, env=dict(run.env), endpoint=endpoint, sort=run.sort)


@pytest.mark.parametrize("command", list(RUNS))
def test_command_matches_upstream(filled: ClientComparison, command: str) -> None:
    for run in RUNS[command]:
        compare(filled, command.split(), run)


@pytest.mark.parametrize("flag", list(GLOBALS))
def test_global_flag_matches_upstream(filled: ClientComparison, flag: str) -> None:
    for run in GLOBALS[flag]:
        compare(filled, [], run)


def test_every_upstream_command_and_flag_is_tested() -> None:
    """Each untested command or flag must have a reason in `matrix.HOLES`.

    The tables in matrix.py must not list a command or flag that upstream does not have.
    """
    names = {"": ["", *matrix.upstream_flags("")]}
    for command in matrix.upstream_commands():
        names[command] = ["", *matrix.upstream_flags(command)]
    untested = [
        f"{command} --{flag}" if flag else command
        for command, flags in names.items()
        for flag in flags
        if (command or flag) and not matrix.covered_by(command, flag)
    ]
    assert untested == []
    assert set(RUNS) | set(ELSEWHERE) | set(HOLES) <= {
        *names, *names[""], *[f"{command} --{flag}" for command, flags in names.items() for flag in flags if command],
    }  # fmt: skip


def test_tests_named_in_coverage_matrix_exist() -> None:
    for where in {*ELSEWHERE.values()}:
        file, _, test = where.partition("::")
        assert f"\ndef {test}(" in (HERE / file).read_text(), where


def test_help_shows_only_known_additions_to_upstream_commands_and_flags() -> None:
    """Commands that only Quorate has must be hidden from the help."""
    quorate = {path: flags for path, flags, _ in walk(ROOT)}
    hidden = {path for path, _, own in walk(ROOT) if own}
    upstream = {command: set(matrix.upstream_flags(command)) for command in matrix.upstream_commands()}
    assert set(upstream) <= set(quorate)
    more = {command: quorate[command] - flags for command, flags in upstream.items() if quorate[command] != flags}
    assert all(flags <= quorate[command] for command, flags in upstream.items())
    own_globals = {flag.name for flag in GLOBAL_FLAGS} - set(matrix.upstream_flags(""))
    assert set(quorate) - set(upstream) - hidden == set()
    # Quorate's only extra flag is `defrag --data-dir`, which upstream's etcdctl had up to version 3.5.
    assert more == {"defrag": {"data-dir"}}
    assert own_globals == set()


def walk(
    command: Command, path: str = "", above: Sequence[Flag] = (), hidden: bool = False
) -> Iterator[tuple[str, set[str], bool]]:
    """Yield each leaf command's path, its visible flags, and whether the command is hidden from the help."""
    flags = [] if command is ROOT else [*above, *command.flags]
    if not command.commands:
        yield path, {flag.name for flag in flags if not flag.hidden}, hidden
    for each in command.commands:
        yield from walk(each, f"{path} {each.name}".strip(), flags, hidden or each.hidden)
