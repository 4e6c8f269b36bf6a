"""On SIGTERM, the client releases its locks and resigns from elections before the process exits."""

import signal
import subprocess
import sys
import textwrap

import pytest

from quorate.client import BlockingClient
from tests.support.oracle import ROOT, Member
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

BLOCKING = """
    import sys, time
    from quorate.client import BlockingClient
    with BlockingClient(sys.argv[1]) as client:
        {before}
        with client.{what}:
            {ready}
            time.sleep(60)
"""
ASYNCIO = """
    import asyncio, sys
    from quorate.client import Client
    async def main():
        async with Client(sys.argv[1]) as client:
            {before}
            async with client.{what}:
                {ready}
                await asyncio.sleep(60)
    asyncio.run(main())
"""
READY = 'print("ready", flush=True)'


@pytest.mark.parametrize("program", [BLOCKING, ASYNCIO], ids=["blocking", "asyncio"])
@pytest.mark.parametrize("waits", [False, True])
def test_sigterm_removes_key_of_lock_holder_or_waiting_candidate(member: Member, program: str, waits: bool) -> None:
    text = textwrap.dedent(program).format(
        what='lead("end", "me")' if waits else 'lock("end")',
        before=READY if waits else "pass",
        ready="pass" if waits else READY,
    )
    with BlockingClient(member.endpoint) as client:
        holder = client.lock("end")
        if waits:
            holder.acquire()
        process = subprocess.Popen(
            [sys.executable, "-c", text, member.endpoint], stdout=subprocess.PIPE, env={"PYTHONPATH": str(ROOT / "src")}
        )
        assert process.stdout is not None
        assert process.stdout.readline() == b"ready\n"
        until(lambda: client.range("end/", prefix=True).count == 1 + waits)
        process.send_signal(signal.SIGTERM)
        assert process.wait(30) == -signal.SIGTERM
        process.stdout.close()
        assert client.range("end/", prefix=True).count == int(waits)
        holder.release()
