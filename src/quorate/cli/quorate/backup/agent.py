"""`quorate backup run`: the agent in the foreground, with its log on stderr."""

import asyncio
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Final

from quorate.base.backup_status import metrics_text
from quorate.cli.framework.process import STOP_SIGNALS
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.quorate.shared.archive import explained, url_of
from quorate.cli.shared.access import access_of
from quorate.cli.shared.console_log import ConsoleLog
from quorate.cli.shared.context import Context
from quorate.client.errors import EtcdError
from quorate.errors import reason_of
from quorate.ops.backup.agent.agent import LOGIN_HINT, Agent
from quorate.ops.backup.agent.settings import AgentSettings
from quorate.ops.backup.codec import parse_recipients, wants_plaintext
from quorate.ops.backup.policy import parse_policy

REQUEST_TIMEOUT_S: Final = 10.0


def run(context: Context) -> None:
    """Back up until a signal arrives."""
    url = url_of(context)
    if min(context.seconds("snapshot-interval"), context.seconds("verify-interval")) < 1:
        raise bad_args("--snapshot-interval and --verify-interval must be at least 1s")
    listen = context.text("listen-metrics").removeprefix("http://")
    host, colon, port = listen.rpartition(":")
    if listen and not (colon and port.isdecimal() and int(port) <= 65535):
        raise bad_args(f"invalid --listen-metrics {listen!r}: expected HOST:PORT")
    with explained():
        # An empty --recipient, as from an unset variable, differs from a missing one.
        recipients = context.strings("recipient") or [""] * ("recipient" in context.changed)
        if "keep" in context.changed:
            parse_policy(context.text("keep"))
        settings = AgentSettings(
            url,
            parse_recipients(recipients),
            wants_plaintext(recipients),
            context.text("keep"),
            context.text("work-dir"),
            context.seconds("snapshot-interval"),
            context.seconds("verify-interval"),
            new_history=context.on("new-history"),
        )
        agent = Agent(access_of(context), settings, ConsoleLog())
        try:
            asyncio.run(_run(agent, (host.strip("[]"), int(port)) if listen else None))
        except EtcdError as error:
            raise ExitError(ERROR, f"{error.text}; {LOGIN_HINT}") from None


async def _run(agent: Agent, address: tuple[str, int] | None) -> None:
    async with AsyncExitStack() as stack:
        if address is not None:
            try:
                server = await asyncio.start_server(partial(_serve_metrics, agent), *address)
            except OSError as error:
                raise ExitError(ERROR, f"listen {address[0]}:{address[1]}: {reason_of(error)}") from None
            stack.callback(server.close)
        running = asyncio.create_task(agent.run())
        for number in STOP_SIGNALS:
            asyncio.get_running_loop().add_signal_handler(number, running.cancel)
        with suppress(asyncio.CancelledError):
            await running


async def _serve_metrics(agent: Agent, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answer one HTTP request."""
    with suppress(OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            request = await reader.readuntil(b"\r\n\r\n")
        found = request.startswith((b"GET /metrics ", b"GET /metrics?"))
        status, body = ("200 OK", metrics_text(agent.status())) if found else ("404 Not Found", "see /metrics\n")
        head = f"Content-Type: text/plain; version=0.0.4\r\nContent-Length: {len(body)}\r\nConnection: close"
        writer.write(f"HTTP/1.1 {status}\r\n{head}\r\n\r\n{body}".encode())
    writer.close()
