"""The connections of a benchmark: `--conns` to each endpoint, used round-robin, as in etcd's Go client.

If a connection breaks, its calls in flight fail and it is reopened. New calls wait for it.
"""

import asyncio
from collections.abc import Callable, Iterator
from itertools import cycle

from quorate import errors
from quorate.base.tls_errors import go_error_text
from quorate.cli.shared.formats import public_text
from quorate.client import methods
from quorate.client.link import Link, Stream, connect, one_answer
from quorate.client.method import Message, Method
from quorate.client.target import Target, TlsOptions, parse_targets
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.sched.limits import Limits
from quorate.wire.headers import Field

CALL_TIMEOUT_S = 60.0
RECONNECT_S = 0.1


class Slot:
    """One connection to one endpoint, and the callbacks that wait while it reconnects."""

    def __init__(self, pool: Pool, target: Target, link: Link) -> None:
        self.link = link
        self._pool = pool
        self._target = target
        self._waiting: list[Callable[[], None]] = []
        self._task: asyncio.Task[None] | None = None

    def wait(self, callback: Callable[[], None]) -> None:
        """Call back when the connection can be used again."""
        self._waiting.append(callback)
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._reconnect())

    async def _reconnect(self) -> None:
        while not self.link.usable:
            try:
                self.link = await self._pool.dial(self._target)
            except OSError:
                await asyncio.sleep(RECONNECT_S)
        self._task = None
        waiting, self._waiting = self._waiting, []
        for callback in waiting:
            callback()

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
        self.link.close()


Conn = Iterator[Slot]
"""The equivalent of one etcd client: a connection to each endpoint, used round-robin."""


class Pool:
    """All connections of a run. `headers` are sent with every call, and hold the auth token."""

    def __init__(self, endpoints: list[str], tls: TlsOptions | None, dial_timeout_s: float, limits: Limits) -> None:
        """Raises ValueError for an invalid endpoint."""
        self.targets = parse_targets([each.strip() for each in endpoints], tls is not None)
        self.headers: list[Field] = []
        self.user = self.password = ""
        self.timeout_ns = 0  # for each unary call; if 0, `ask` waits for CALL_TIMEOUT_S, and `load` without a limit
        self.conns: list[Conn] = []
        self._slots: list[Slot] = []
        self._tls = tls
        self._dial_timeout_s = dial_timeout_s
        self._limits = limits
        # Use large flow-control windows, because the default ones would throttle thousands of watchers.
        self._limits.stream_window = self._limits.connection_window = 16 << 20

    async def dial(self, target: Target) -> Link:
        """Make a connection. Raises OSError."""
        try:
            async with asyncio.timeout(self._dial_timeout_s):
                return await connect(target, self._tls, self._limits)
        except TimeoutError:
            raise OSError(f"context deadline exceeded: {target.name}") from None
        except ConnectionError as error:
            raise OSError(f"{go_error_text(error)}: {target.name}") from None

    async def open(self, count: int) -> None:
        """Open `count` connections to each endpoint. Raises OSError."""
        for _ in range(count):
            slots = [Slot(self, target, await self.dial(target)) for target in self.targets]
            self._slots += slots
            self.conns.append(cycle(slots))

    async def log_in(self) -> None:
        """Authenticate as `user` and keep the token. Raises OSError with the server's error text."""
        request = pb.AuthenticateRequest(name=self.user, password=self.password)
        try:
            answer = await self.ask(self.conns[0], methods.AUTHENTICATE, request)
        except RpcError as error:
            if error.text != errors.AUTH_NOT_ENABLED.text:
                raise OSError(public_text(error)) from None
        else:
            self.use_token(answer.token)

    def use_token(self, token: str) -> None:
        self.headers = [(b"token", token.encode())]

    async def find_leader(self) -> None:
        """Drop all endpoints except the leader's. Raises OSError."""
        for target in self.targets:
            try:
                link = await self.dial(target)
                answer = await one_answer(link, methods.STATUS.path, [], b"", CALL_TIMEOUT_S)
            except RpcError as error:
                raise OSError(str(error)) from error
            link.close()
            status = methods.STATUS.decode(answer)
            if status.leader == status.header.member_id:
                self.targets = [target]
                return
        raise OSError("--target-leader: the leader is not among the endpoints")

    async def follow_members(self, interval_s: float) -> None:
        """Replace the endpoints with the members' client URLs at each interval (--auto-sync-interval)."""
        while True:
            await asyncio.sleep(interval_s)
            found = await self.ask(self.conns[0], methods.MEMBER_LIST, pb.MemberListRequest())
            urls = [url for member in found.members if not member.isLearner for url in member.clientURLs]
            targets = parse_targets(urls, self._tls is not None)
            if targets and {target.authority for target in targets} != {target.authority for target in self.targets}:
                self.targets = targets
                old, self.conns[:] = list(self.conns), []
                await self.open(len(old))

    def conn(self, number: int) -> Conn:
        """Return the connection of a client or stream."""
        return self.conns[number % len(self.conns)]

    async def ask[Answer](self, conn: Conn, method: Method[Answer], request: Message) -> Answer:
        """Make one call. Raises RpcError."""
        link = await self.link(conn)
        data = request.SerializeToString()
        timeout_s = self.timeout_ns / 1e9 or CALL_TIMEOUT_S
        return method.decode(await one_answer(link, method.path, self.headers, data, timeout_s))

    async def link(self, conn: Conn) -> Link:
        """Return the next connection, waiting if it has to reconnect."""
        slot = next(conn)
        if not slot.link.usable:
            ready = asyncio.get_running_loop().create_future()
            slot.wait(lambda: ready.set_result(None))
            await ready
        return slot.link

    async def stream(self, conn: Conn, path: bytes) -> Stream:
        return Stream(await self.link(conn), path, self.headers)

    async def close(self) -> None:
        for slot in self._slots:
            slot.close()
        await asyncio.sleep(0)  # let the transports send their last frames
