"""Entry point of the agent that `etcd --backup-url` starts. See `quorate.runtime.backup`.

Stdin is a socket to the member. The first line holds the settings. LEADER_CHANGED follows at each change of leader.
A newline means that the member has stopped serving clients, and waits until the last writes are archived. When stdin
closes, the member has exited.
"""

import asyncio
import json
import os
import signal
import socket
import time
from contextlib import suppress
from typing import Final

import uvloop

from quorate.base import child_bugs
from quorate.base.backup_status import LEADER_CHANGED
from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.interfaces import Log
from quorate.ops.backup.agent.agent import Agent
from quorate.ops.backup.agent.settings import CALLER, TICK_S, AgentSettings
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.probe.access import Access

FLUSH_S: Final = 3.0
FLUSH_POLL_S: Final = 0.05
OOM_SCORE_ADJUSTMENT: Final = 500  # if memory runs out, the kernel should kill the agent and not the member


def send(message: dict[str, object]) -> None:
    """Write one line to the member, unless it has exited."""
    data = json.dumps(message, default=str).encode() + b"\n"
    with suppress(OSError):
        while data:
            data = data[os.write(1, data) :]


class MemberLog(Log):
    """Sends log lines to the member."""

    def debug(self, caller: str, msg: str, **fields: object) -> None:  # noqa: ARG002
        """Send a line at level debug."""
        send({"level": "debug", "msg": msg, "fields": fields})

    def info(self, caller: str, msg: str, **fields: object) -> None:  # noqa: ARG002
        """Send a line at level info."""
        send({"level": "info", "msg": msg, "fields": fields})

    def warn(self, caller: str, msg: str, **fields: object) -> None:  # noqa: ARG002
        """Send a line at level warn."""
        send({"level": "warn", "msg": msg, "fields": fields})

    def error(self, caller: str, msg: str, **fields: object) -> None:  # noqa: ARG002
        """Send a line at level error."""
        send({"level": "error", "msg": msg, "fields": fields})


class _MemberAccess(Access):
    """Connects to the parent process only."""

    def client(self, *_: str) -> Client:
        client = super().client()
        client.channel.targets[0].dial = _dial
        return client


def _dial() -> socket.socket:
    """Return a new connection to the member. Raises OSError."""
    own_end, member_end = socket.socketpair()
    try:
        with member_end, socket.socket(fileno=os.dup(0)) as stdin:
            socket.send_fds(stdin, [b"\0"], [member_end.fileno()])
    except OSError:
        own_end.close()
        raise
    return own_end


async def _report(agent: Agent) -> None:
    while True:
        send({"status": vars(agent.status())})
        await asyncio.sleep(TICK_S)


async def _flush(agent: Agent) -> None:
    """Wait until all writes up to now and `auth enable` are archived, unless the agent is unable to start."""
    now_s = time.time()
    with suppress(TimeoutError):
        async with asyncio.timeout(FLUSH_S):
            while (status := agent.status()).upload_s < now_s and (status.active or not status.error):
                await asyncio.sleep(FLUSH_POLL_S)
            while agent.lacks_auth:
                await asyncio.sleep(FLUSH_POLL_S)
    if (status := agent.status()).upload_s < now_s and not await agent.has_archived_member():
        text = "the member is stopping, and its last writes may not be archived"
        MemberLog().warn(CALLER, text, archived_revision=status.revision)


async def _run(agent: Agent, stdin: socket.socket) -> None:
    async def wait_for_stop() -> None:
        loop = asyncio.get_running_loop()
        with suppress(OSError):
            while (notice := await loop.sock_recv(stdin, 1)) == LEADER_CHANGED:
                agent.leader_changed()
            if notice:
                await _flush(agent)

    running = asyncio.create_task(agent.run())
    helpers = [asyncio.create_task(_report(agent)), asyncio.create_task(wait_for_stop())]
    for task in helpers:
        task.add_done_callback(child_bugs.check_task)
        task.add_done_callback(lambda _: running.cancel())
    with suppress(asyncio.CancelledError):
        await running
    for task in helpers:
        task.cancel()


def main() -> None:
    """Read the settings from stdin, and back up until the member stops."""
    child_bugs.install("backup", EtcdError, ArchiveError)
    # An init system may signal all processes of the service at once. The agent must outlive the member's last write.
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)  # the process of a test restore inherits this
    with suppress(OSError), open("/proc/self/oom_score_adj", "w") as score:
        score.write(str(OOM_SCORE_ADJUSTMENT))
    stdin = socket.socket(fileno=0)
    with stdin.makefile("rb", buffering=0) as file:
        settings = AgentSettings(**json.loads(file.readline()), supervised=True)
    stdin.setblocking(False)
    try:
        agent = Agent(_MemberAccess(["unix:member"]), settings, MemberLog())
    except ArchiveError as error:
        MemberLog().warn(CALLER, "failed to start backing up", error=str(error))
        os._exit(1)
    uvloop.run(_run(agent, stdin))
    os._exit(0)


if __name__ == "__main__":
    main()
