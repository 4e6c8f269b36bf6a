"""Network partitions between members. Each peer URL points to a proxy that holds back partitioned traffic.

A partition is silent, like a pulled cable: connections stay open, no data arrives, and neither side gets an error. When
it heals, the held data is delivered, as TCP would retransmit it.
"""

import asyncio
import threading
from contextlib import closing, suppress

import psutil

from tests.support.cluster import Cluster
from tests.support.oracle import Member
from tests.support.ports import free_port


class Link:
    """A proxied TCP connection between two members."""

    def __init__(self, task: asyncio.Task[None], source_port: int, target: Member) -> None:
        self.task = task
        self.source_port = source_port
        self.target = target
        self.classified = False  # whether `open` says if it crosses the partition
        self.open = asyncio.Event()
        self.open.set()


class Network:
    """The proxies of all members, in one thread."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._links: set[Link] = set()
        self._classifying = asyncio.Lock()
        self._cut: list[Member] = []
        self._inbound_blocked: list[Member] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def add_proxy(self, member: Member) -> None:
        """Put a proxy on the member's advertised peer port, and move the member's own listener to another port."""
        member.peer_listen_port = free_port()
        asyncio.run_coroutine_threadsafe(self._listen(member), self._loop).result(5)

    def cut_off(self, members: list[Member]) -> None:
        """Block all peer traffic to and from these members."""
        asyncio.run_coroutine_threadsafe(self._set_cut(members, []), self._loop).result(5)

    def block_inbound(self, members: list[Member]) -> None:
        """Block Raft messages to these members, but deliver the messages that they send.

        A member receives messages on the connections that it dials, so only those connections are blocked.
        """
        asyncio.run_coroutine_threadsafe(self._set_cut([], members), self._loop).result(5)

    def heal(self) -> None:
        """End the partition, and deliver the data that was held back."""
        self.cut_off([])

    def heal_and_discard(self) -> None:
        """End the partition, and discard the data that was held back, as if its senders had crashed."""
        asyncio.run_coroutine_threadsafe(self._close_blocked_links(), self._loop).result(5)
        self.heal()

    def close(self) -> None:
        """Close all connections and stop the proxy thread."""
        asyncio.run_coroutine_threadsafe(self._cancel(list(self._tasks)), self._loop).result(5)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(5)
        self._loop.close()

    async def _listen(self, member: Member) -> None:
        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.current_task()
            assert task is not None
            self._tasks.add(task)
            try:
                await self._serve(Link(task, writer.get_extra_info("peername")[1], member), reader, writer)
            except OSError, asyncio.CancelledError:
                pass
            finally:
                writer.close()
                self._tasks.discard(task)

        await asyncio.start_server(accept, "127.0.0.1", member.peer_port)

    async def _serve(self, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._links.add(link)
        try:
            async with self._classifying:
                if not link.classified:
                    await self._classify()
            await link.open.wait()
            target_reader, target_writer = await asyncio.open_connection("127.0.0.1", link.target.peer_listen_port)
            try:
                # Members never half-close a connection, so EOF in either direction closes both directions.
                pumps = [
                    asyncio.create_task(pump(link, *ends))
                    for ends in ((reader, target_writer), (target_reader, writer))
                ]
                try:
                    await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    for task in pumps:
                        task.cancel()
                    await asyncio.gather(*pumps, return_exceptions=True)
            finally:
                target_writer.close()
        finally:
            self._links.discard(link)

    async def _set_cut(self, cut: list[Member], inbound_blocked: list[Member]) -> None:
        async with self._classifying:
            self._cut, self._inbound_blocked = cut, inbound_blocked
            await self._classify()

    async def _classify(self) -> None:
        """Open or block all links. The ports are read in a thread, because that scans all sockets of the machine."""
        links = list(self._links)
        ports = await asyncio.to_thread(self._cut_ports)
        for link in links:
            link.classified = True
            if self._is_cut(link, ports):
                link.open.clear()
            else:
                link.open.set()

    def _cut_ports(self) -> set[int]:
        """Return the local ports of all TCP connections of the partitioned members that are running."""
        found = set()
        for member in self._cut + self._inbound_blocked:
            if process := member.process:
                with suppress(psutil.NoSuchProcess):
                    found.update(each.laddr.port for each in psutil.Process(process.pid).net_connections("tcp"))
        return found

    def _is_cut(self, link: Link, ports: set[int]) -> bool:
        return link.target.peer_port in [member.peer_port for member in self._cut] or link.source_port in ports

    async def _close_blocked_links(self) -> None:
        await self._cancel([link.task for link in self._links if not link.open.is_set()])

    async def _cancel(self, tasks: list[asyncio.Task[None]]) -> None:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def pump(link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copy bytes in one direction until EOF, and pause while the link is partitioned."""
    while True:
        data = await reader.read(1 << 16)
        await link.open.wait()
        if not data:
            return
        writer.write(data)
        await writer.drain()


class CuttableCluster(Cluster):
    """A cluster whose members can be partitioned from each other. Clients can still reach every member."""

    def __init__(self, kinds: list[str], flags: list[str] | None = None) -> None:
        self.network = Network()
        super().__init__(kinds, flags)

    def _make(self, kind: str) -> Member:
        member = super()._make(kind)
        self.network.add_proxy(member)
        return member

    def close(self) -> None:
        with closing(self.network):
            super().close()
