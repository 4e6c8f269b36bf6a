"""Ctrl-C at any point of `etcdctl lock` releases the lock."""

import signal
from collections.abc import Callable, Iterator
from itertools import count
from typing import Any

import pytest

from quorate.cli.etcdctl.main import run
from quorate.cli.etcdctl.session import Session
from quorate.cli.framework.command import Command
from quorate.client import BlockingClient, EtcdError, methods
from tests.compat.members import running_single
from tests.e2e.client.interrupts import SignalInjector
from tests.support.ports import free_port

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture
def handlers() -> Iterator[None]:
    """Restore the signal handlers, which etcdctl replaces when it runs in the test process."""
    numbers = (signal.SIGINT, signal.SIGTERM)
    before = [signal.getsignal(number) for number in numbers]
    yield
    for number, handler in zip(numbers, before, strict=True):
        signal.signal(number, handler)


@pytest.mark.tier("release")
@pytest.mark.usefixtures("handlers")
def test_interrupt_at_any_point_releases_lock(capsys: pytest.CaptureFixture[str]) -> None:
    """If interrupted before it holds the lock, `etcdctl lock` fails with "context canceled".

    If interrupted after it has printed the lock key, it exits with status 0.
    """
    statuses = []
    is_shown = is_queued = False

    def interrupt() -> None:
        nonlocal is_shown, is_queued
        is_shown = "moment/" in capsys.readouterr().out
        is_queued = client.range("moment/", prefix=True).count > 0
        signal.raise_signal(signal.SIGINT)

    with running_single("upstream") as member, BlockingClient(member.endpoint) as client:
        # The first run imports all modules, so that later runs are not interrupted during an import.
        # With --stop-on-loss, this process would adopt the orphans of all later tests, and never reap them.
        assert run([f"--endpoints={member.endpoint}", "lock", "--stop-on-loss=false", "moment", "true"]) == 0
        for at in count(step=29):
            signal.signal(signal.SIGINT, signal.default_int_handler)
            try:
                with SignalInjector(at, interrupt):
                    status = run([f"--endpoints={member.endpoint}", "lock", "moment"])
            except KeyboardInterrupt:  # The interrupt came before the lock key was created.
                assert not is_queued
                continue
            assert client.range("moment/", prefix=True).count == 0
            assert status in ((0,) if is_shown else (0, 1) if is_queued else (1,))
            output = capsys.readouterr()  # a key that was printed after the interrupt must not count for the next run
            assert status == 0 or "context canceled" in output.err
            statuses.append(status)
            if statuses.count(0) == 10:
                break
    assert statuses.count(1) > 10


@pytest.mark.usefixtures("handlers")
def test_request_to_join_that_arrives_after_the_interrupt_takes_no_lock(monkeypatch):
    call, delayed = Session.call, []

    def interrupt_join(session, method, request, *args, **keywords):
        if method is methods.TXN:
            delayed.append(request)
            signal.raise_signal(signal.SIGINT)
        return call(session, method, request, *args, **keywords)

    monkeypatch.setattr(Session, "call", interrupt_join)
    with running_single("upstream") as member, BlockingClient(member.endpoint) as client:
        assert run([f"--endpoints={member.endpoint}", "lock", "late"]) == 1
        [request] = delayed
        with pytest.raises(EtcdError, match="lease not found"):
            client.txn(request.compare, request.success, request.failure)


@pytest.mark.usefixtures("handlers")
@pytest.mark.parametrize("words", [["lock", "early"], ["elect", "early", "me"], ["elect", "-l", "early"]])
def test_interrupt_during_command_import_reports_context_canceled(
    words: list[str], monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    load = Command.load

    def interrupted(command: Command, package: str) -> Callable[[Any], Any]:
        signal.raise_signal(signal.SIGINT)
        return load(command, package)

    monkeypatch.setattr(Command, "load", interrupted)
    assert run([f"--endpoints=127.0.0.1:{free_port()}", *words]) == 1
    assert capfd.readouterr().err == "Error: context canceled\n"
