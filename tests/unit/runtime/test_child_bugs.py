"""Bugs in a member's child processes, and in the code that supervises them."""

import sys
from unittest.mock import Mock

import pytest

from quorate.base.units import MINUTE, SECOND
from quorate.interfaces import NullLog
from quorate.runtime import backup
from quorate.runtime.child import LINE_BYTES, relay
from quorate.runtime.console import Console
from tests.support.fakes.loop import FakeLoop
from tests.support.oracle import run

PROGRAM = """
import asyncio, threading
from quorate.base import child_bugs

async def fail(error):
    raise error

async def main():
    global tasks
    tasks = [asyncio.create_task(fail(each)) for each in (KeyError(b"secret"), OSError(), EOFError())]
    for task in tasks:
        task.add_done_callback(child_bugs.check_task)
    await asyncio.wait(tasks)

child_bugs.install("backup", EOFError)
asyncio.run(main())
thread = threading.Thread(target=lambda: 1 // 0)
thread.start()
thread.join()
exec(compile("def a(): b()\\ndef b(): a()\\na()", "x" * 1000, "exec"))
"""


def test_each_bug_of_a_child_is_one_record_and_expected_failures_are_none() -> None:
    log = Mock()
    lines = run(sys.executable, "-c", PROGRAM).stderr.encode().splitlines()
    assert sum(relay(log, "", "backup", line[:LINE_BYTES]) for line in lines) == 3
    errors = [call.kwargs["error"] for call in log.error.mock_calls]
    assert [each.partition(":")[0] for each in errors] == ["KeyError", "ZeroDivisionError", "RecursionError"]
    assert "secret" not in errors[0]


@pytest.fixture
def loop() -> FakeLoop:
    made = FakeLoop()
    made.bugs, made.aio = [], Mock()
    made.supervisor.allow_failures(["backup", "console"])
    return made


@pytest.fixture
def server() -> Mock:
    return Mock(member_id=1, raft=Mock(leader=1), state=Mock(doubts_data=lambda: False))


@pytest.fixture
def agent(loop: FakeLoop, server: Mock, monkeypatch: pytest.MonkeyPatch) -> backup.BackupAgent:
    """A started supervisor whose first poll raises."""
    monkeypatch.setattr(backup, "_RootListener", Mock())
    made = backup.BackupAgent(Mock(), NullLog(), loop, Mock(), server)
    made.spawn = Mock(side_effect=lambda: (Mock(poll=lambda: None), Mock()))
    made.poll = Mock(side_effect=ZeroDivisionError)
    made.start()
    return made


@pytest.mark.parametrize("delay_ns", [0, SECOND // 2], ids=["before the bug", "during the backoff"])
def test_a_bug_in_the_agents_supervisor_does_not_block_a_shutdown(agent, loop: FakeLoop, delay_ns: int) -> None:
    stopped = Mock()
    loop.advance(delay_ns)
    agent.stop(stopped)
    loop.advance(MINUTE)
    assert (len(loop.bugs), stopped.call_count, agent.spawn.call_count) == (1, 1, 1)


def test_after_a_bug_no_agent_runs_while_the_data_is_in_doubt(agent, loop: FakeLoop, server: Mock) -> None:
    process = agent.process
    loop.run_until(lambda: loop.bugs)
    assert process.kill.called
    assert agent.metrics()[backup.PROBLEMS] == 1
    server.state.doubts_data = lambda: True
    agent.follow_state()
    loop.advance(MINUTE)
    assert agent.spawn.call_count == 1
    server.state.doubts_data = lambda: False
    agent.follow_state()
    assert agent.spawn.call_count == 2


def test_console_restarts_after_a_bug_but_not_after_a_failed_start(loop: FakeLoop) -> None:
    console = Console(Mock(), NullLog(), loop)
    console.log_line("", b"failed to start the console: address in use")
    assert not console.exited(1)
    console.log_line("", b'{"level":"error","msg":"internal error; exiting","fields":{"suppressed":2}}')
    assert console.exited(1)
    assert loop.supervisor.counts["console"] == 3
