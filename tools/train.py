"""Run Kubernetes' workload on an instrumented build, which records the profile that `make dist` optimizes with.

    python tools/train.py

The package must be installed for this Python, from a build with QUORATE_PROFILE=generate. Three members use mutual TLS.
Each load runs with one and with many requests in flight, through every member. Code that no load reaches is optimized
as usual, so a gap here costs only the gain.
"""

import asyncio
import random
import signal
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path

from smoke import BIN, TIMEOUT_S, free_endpoints, member_command, wait_until_ready

from quorate.client import Client, TlsOptions, methods, ops
from quorate.proto.rpc_pb2 import LeaseKeepAliveRequest

PREFIX = b"/registry/pods/"
PODS = 4096
WATCHERS = 30
ROUNDS = ((1, 200), (64, 2048))  # requests in flight, and in all

# The profile is written by the C library's exit(), which a member's own shutdown does not call. It ignores SIGUSR2.
LAUNCHER = """
import ctypes, signal
signal.signal(signal.SIGRTMIN, lambda *_: ctypes.CDLL(None).exit(0))
from quorate.cli.etcd.command import main
main()
"""


class Workload:
    """The requests of an API server."""

    def __init__(self, client: Client, revisions: list[int]) -> None:
        self.client = client
        self.revisions = revisions  # of the pods
        self.random = random.Random(1)
        self.lease = 0

    async def update(self, number: int) -> None:
        key, value = b"%bpod-%d" % (PREFIX, number), self.random.randbytes(self.random.randint(1024, 4096))
        unchanged = ops.mod_revision(key, "=", self.revisions[number])
        response = await self.client.txn([unchanged], [ops.put(key, value)], [ops.get(key)])
        if not response.succeeded:
            raise SystemExit(f"training failed: the update of {key!r} had a conflict")
        self.revisions[number] = response.header.revision

    async def get(self, number: int) -> None:
        await self.client.get(b"%bpod-%d" % (PREFIX, number))

    async def put(self, number: int) -> None:
        key = b"/registry/events/%x" % self.random.getrandbits(64)
        await self.client.put(key, bytes(256), lease=self.lease if number % 4 == 0 else 0)

    async def renew(self, count: int) -> None:
        _, stream = await self.client.channel.stream(methods.LEASE_KEEP_ALIVE)
        for _ in range(count):
            stream.send(LeaseKeepAliveRequest(ID=self.lease).SerializeToString())
            await stream.next()
        stream.cancel()

    async def repeat(self, request: Callable[[int], Awaitable[None]], in_flight: int, count: int) -> None:
        numbers = iter(self.random.sample(range(PODS), count))

        async def work() -> None:
            for number in numbers:
                await request(number)

        await asyncio.gather(*[work() for _ in range(in_flight)])

    async def watch(self, stack: AsyncExitStack, prefix: bytes, prev_kv: bool) -> None:
        """Read a prefix's events until the stack is closed."""
        watcher = await stack.enter_async_context(self.client.watch(prefix, prefix=True, prev_kv=prev_kv))

        async def read() -> None:
            async for _ in watcher:
                pass

        stack.callback(asyncio.create_task(read()).cancel)

    async def run(self) -> None:
        self.lease = (await self.client.lease_grant(3600)).ID
        async with AsyncExitStack() as stack:
            await self.watch(stack, PREFIX, True)
            await self.repeat(self.update, 64, PODS)
            for request in (self.update, self.get, self.put):
                for in_flight, count in ROUNDS:
                    await self.repeat(request, in_flight, count)
            await self.renew(1000)
            for _ in range(3):
                async for _ in self.client.scan(PREFIX, prefix=True, page_size=500):
                    pass
            for _ in range(WATCHERS):
                await self.watch(stack, b"/registry/events/", False)
            await self.repeat(self.put, 8, 400)
        await self.client.compact(max(self.revisions), physical=True)


async def run_loads(endpoints: list[str], folder: Path) -> None:
    tls = TlsOptions(*(str(folder / name) for name in ("ca.pem", "client.pem", "client-key.pem")))
    revisions = [0] * PODS
    for endpoint in endpoints:
        async with Client(f"https://{endpoint}", tls=tls, timeout_s=TIMEOUT_S) as client:
            await Workload(client, revisions).run()


def main() -> None:
    names = ["m1", "m2", "m3"]
    endpoints = free_endpoints(2 * len(names))
    clients, peers = endpoints[::2], dict(zip(names, endpoints[1::2], strict=True))
    with tempfile.TemporaryDirectory() as scratch, ExitStack() as stack:
        subprocess.run([BIN / "quorate", "certs", f"--dir={scratch}", *names], check=True, stdout=subprocess.DEVNULL)
        members = {}
        for name, client in zip(names, clients, strict=True):
            folder = Path(scratch, name)
            flags = [*member_command(name, client, peers)[1:], "--autopilot", "--election-timeout=5000"]
            with (folder / "log").open("wb") as log:
                member = subprocess.Popen([sys.executable, "-c", LAUNCHER, *flags], cwd=folder, stdout=log, stderr=log)
            members[folder] = stack.enter_context(member)
            stack.callback(member.kill)
        for folder, member in members.items():
            wait_until_ready(member, folder / "log")
        asyncio.run(run_loads(clients, Path(scratch, names[0])))
        for member in members.values():
            member.send_signal(signal.SIGRTMIN)
            if member.wait(TIMEOUT_S) != 0:
                raise SystemExit(f"training failed: a member exited with status {member.returncode}")


if __name__ == "__main__":
    main()
