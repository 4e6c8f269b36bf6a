"""The virtual network: links between processes, with independent faults in each direction.

A link delays messages and may lose, duplicate or reorder them. It may be cut in one direction or both. Messages travel
as bytes, so that no two members share an object.

As with TCP, a message arrives intact or not at all, and a forwarded proposal is never duplicated, because that would be
a second write.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from quorate.base.units import MILLISECOND, SECOND
from quorate.sim.clock import Clock

_REORDER_NS: Final = 50 * MILLISECOND

Link = tuple[str, str]
"""One direction of a link: (source, target)."""


@dataclass
class LinkFaults:
    """What links do to messages."""

    delay_ns: int = MILLISECOND
    jitter_ns: int = MILLISECOND
    loss: float = 0.0
    repeat: float = 0.0
    reorder: float = 0.0
    slow: float = 0.0  # the share of messages that take up to ten times as long
    buffer_bytes: int = 0  # send buffer per member for entries and proposals; 0: unlimited
    bytes_per_s: int = 0  # of each link between members, shared by its connections; 0: unlimited


class Network:
    """All links. Endpoints are names: members' and clients'."""

    def __init__(self, clock: Clock, rng: random.Random) -> None:
        self.clock = clock
        self.rng = rng
        self.faults = LinkFaults()
        self.cut: dict[Link, None] = {}  # the links that drop everything
        self.refusing: set[Link] = set()  # while these are cut, a dial is refused instead of timing out
        self.latency_ns: dict[Link, int] = {}  # added to the delay of these links
        self._last: dict[Link, int] = {}  # when the newest message of a link arrives: they keep their order
        self._free_ns: dict[Link, int] = {}  # when a link of limited bandwidth has transmitted everything

    def linked(self, one: str, other: str) -> bool:
        """Return whether both directions are open."""
        return (one, other) not in self.cut and (other, one) not in self.cut

    def isolate(self, name: str, others: list[str], inward: bool = True, outward: bool = True) -> list[Link]:
        """Cut the links between `name` and `others` in one direction or both. Return the links that were open."""
        links = [(other, name) for other in others if inward] + [(name, other) for other in others if outward]
        opened = [link for link in links if link not in self.cut and link != (name, name)]
        self.cut.update(dict.fromkeys(opened))
        return opened

    def transmit(self, link: Link, size: int, then: Callable[[], None]) -> None:
        """Occupy a link of limited bandwidth with `size` bytes, and call `then` when the last one has left."""
        start_ns = max(self.clock.now_ns, self._free_ns.get(link, 0))
        self._free_ns[link] = start_ns + size * SECOND // self.faults.bytes_per_s
        self.clock.at(self._free_ns[link], then)

    def send(
        self,
        source: str,
        target: str,
        deliver: Callable[[], None],
        when_ns: int,
        repeatable: bool = False,
        lost: Callable[[], None] | None = None,
    ) -> None:
        """Send at `when_ns` and call `deliver` on arrival.

        With `lost`, the message is part of a connection: it is not dropped at random or reordered, and `lost` is called
        if the link is cut before it arrives.
        """
        rng, faults, link = self.rng, self.faults, (source, target)
        if link in self.cut:
            if lost is not None:
                lost()
            return
        if lost is None and faults.loss and rng.random() < faults.loss:
            return
        delay_ns = faults.delay_ns + int(rng.random() * faults.jitter_ns)
        if faults.slow and rng.random() < faults.slow:
            delay_ns *= 1 + rng.randrange(10)
        arrival_ns = when_ns + delay_ns + self.latency_ns.get(link, 0)
        if faults.reorder and lost is None and rng.random() < faults.reorder:
            arrival_ns += rng.randrange(_REORDER_NS)
        else:
            arrival_ns = max(arrival_ns, self._last.get(link, 0) + 1)
            self._last[link] = arrival_ns

        def arrive() -> None:
            if link not in self.cut:
                deliver()
            elif lost is not None:
                lost()

        self.clock.at(arrival_ns, arrive)
        if repeatable and faults.repeat and rng.random() < faults.repeat:
            self.clock.at(arrival_ns + rng.randrange(_REORDER_NS), arrive)
