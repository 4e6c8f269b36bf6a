"""When a member polls its backup agent."""

import os
import socket
from unittest.mock import Mock

import pytest

from quorate.base.units import MILLISECOND, SECOND
from quorate.runtime import backup
from tests.support.fakes.loop import FakeLoop


@pytest.fixture
def agent(monkeypatch):
    monkeypatch.setattr(backup, "_RootListener", Mock())
    loop, readers = FakeLoop(), {}
    loop.aio = Mock(add_reader=readers.__setitem__, remove_reader=readers.pop, readers=readers)
    made = backup.BackupAgent(Mock(), Mock(), loop, Mock(), Mock(state=Mock(doubts_data=lambda: False)))
    (stdin, other_end), (output, written) = socket.socketpair(), os.pipe()
    stdin.setblocking(False)
    os.set_blocking(output, False)
    with stdin, other_end, open(output, "rb") as stdout, open(written, "wb", buffering=0) as pipe:
        process = Mock(poll=Mock(return_value=None), returncode=None, stdout=stdout, stderr=None, pipe=pipe)
        made.spawn = lambda: (process, stdin)
        made.start()
        loop.advance(SECOND)
        process.poll.reset_mock()
        yield made


def write(agent, data):
    agent.process.pipe.write(data)
    if readable := agent.loop.aio.readers.get(agent.process.stdout.fileno()):
        readable()


def test_output_is_read_at_once_and_a_burst_needs_no_further_output(agent):
    write(agent, b"line\n" * 50)
    assert agent.log.warn.call_count == 20
    agent.loop.advance(200 * MILLISECOND)
    assert agent.log.warn.call_count == 50


@pytest.mark.parametrize(("data", "pause_ms", "polls"), [(b"", 1000, 40), (b"x\n", 500, 117), (b"x\n", 10, 581)])
def test_polls_are_bounded_and_an_agent_without_a_status_is_killed_after_a_minute(agent, data, pause_ms, polls):
    for _ in range(58_000 // pause_ms):
        if data:
            write(agent, data)
        agent.loop.advance(pause_ms * MILLISECOND)
    assert agent.process.poll.call_count <= polls
    assert not agent.process.kill.called
    agent.loop.advance(6 * SECOND)
    assert agent.process.kill.call_count == 1


def test_no_descriptor_stays_registered_after_an_exit(agent):
    agent.process.poll.return_value = 0
    write(agent, b"")
    assert (agent.process, agent.loop.aio.readers) == (None, {})
