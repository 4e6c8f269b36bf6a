"""The entry point of `quorate-benchmark`: connect, then run one benchmark. The exit status is 0, or 1 on an error."""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from typing import NoReturn

lazy import uvloop

from quorate.cli.benchmark.commands import ROOT
from quorate.cli.benchmark.context import Context, RefusedError, ShowUsageError
from quorate.cli.benchmark.pool import Pool
from quorate.cli.framework.command import Command
from quorate.cli.framework.flags import incomplete_key_pair
from quorate.cli.framework.process import run_process
from quorate.cli.framework.program import ERROR, ExitError, Program
from quorate.cli.framework.terminal import name_and_password
from quorate.cli.shared.formats import public_text
from quorate.client.policy import client_limits
from quorate.client.target import TlsOptions
from quorate.errors import RpcError


class Benchmark(Program):
    """Runs the benchmarks, which are coroutines."""

    package = "quorate.cli.benchmark"
    context = Context

    def start(self, command: Command, context: Context) -> None:
        """Run a benchmark on a new event loop."""
        try:
            context.pool = self.make_pool(context)
            with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
                runner.run(_connected(command.load(self.package), context))
        except ShowUsageError:
            text = self.usage_text(context.path)
        except RefusedError as error:
            text = f"{error}\n"
        except RpcError as error:
            text = f"Error: {public_text(error)}\n"
        except (ValueError, OSError) as error:
            text = f"dial error: {error}\n"
        else:
            return
        sys.stderr.write(text)
        raise ExitError(ERROR)

    def make_pool(self, context: Context) -> Pool:
        """Return the pool that the connection flags describe, not yet connected."""
        pool = Pool(context.strings("endpoints"), tls_options(context), context.dial_timeout_s, client_limits())
        if user := context.text("user"):
            pool.user, pool.password = name_and_password(user)
        return pool


def tls_options(context: Context) -> TlsOptions | None:
    """Return the TLS options that were given, if any. Raises RefusedError."""
    ca, cert, key = (context.text(name) for name in ("cacert", "cert", "key"))
    skip = context.on("insecure-skip-tls-verify")
    if problem := incomplete_key_pair(cert, key):
        raise RefusedError(f"bad tls config: {problem}")
    return TlsOptions(ca, cert, key, skip) if ca or cert or skip else None


async def _connected(function: Callable[[Context], Awaitable[None]], context: Context) -> None:
    pool, conns = context.pool, context.number("conns")
    if not pool.targets or not conns or not context.clients:
        raise RefusedError("--endpoints, --conns and --clients must not be empty or 0")
    following = None
    try:
        if context.on("target-leader"):
            await pool.find_leader()
        await pool.open(conns)
        if pool.user:
            await pool.log_in()
        if interval_s := context.seconds("auto-sync-interval"):
            following = asyncio.create_task(pool.follow_members(interval_s))
        await function(context)
    finally:
        if following is not None:
            following.cancel()
        await pool.close()


run = Benchmark(ROOT).run


def main() -> NoReturn:
    run_process(run)


if __name__ == "__main__":
    main()
