"""Simulated operators that add, promote, remove and replace members, shrinking the cluster to as few as one.

They make one change at a time. If a change's outcome is unknown, they look it up in the membership later. Every added
member has a machine, which `Nemesis.supervise` starts once the addition is applied, so no member stays unstarted.
"""

import random
from typing import Final

from quorate.base.units import MILLISECOND, SECOND
from quorate.proto.rpc_pb2 import MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest
from quorate.sim.clients import Client, Script
from quorate.sim.node import Node
from quorate.sim.world import World

_MAX_MEMBERS: Final = 6
_LIMIT_NS: Final = 8 * SECOND


class Operators:
    """Makes membership changes."""

    def __init__(self, world: World, client: Client, rng: random.Random) -> None:
        self._world = world
        self._client = client
        self._rng = rng
        self._busy = False
        self._leaving: set[int] = set()  # IDs of members whose removal was requested

    def change_members(self) -> Script:
        """Make one change, or a few related ones, unless another is in progress."""
        if self._busy:
            return
        self._busy = True
        size = len(self._world.voters())
        what = self._rng.random()
        if size >= _MAX_MEMBERS or (what < 0.2 and size > 1):
            yield from self._remove(self._rng.choice(self._world.members()))
        elif what < 0.5 and size > 1:
            yield from self._replace(self._rng.choice(self._world.members()))
        elif what < 0.65:
            yield from self._shrink(self._rng.randrange(1, 3))
        else:
            yield from self._add("", self._rng.random() < 0.5)
        self._busy = False

    def _shrink(self, size: int) -> Script:
        """Remove members until `size` are left, in at most 12 attempts.

        Stop when the fault phase ends, because further removals could leave only members that are cut off for good.
        """
        for _ in range(12):
            members = self._world.members()
            if len(members) <= size or not self._world.faulty:
                return
            yield from self._remove(self._rng.choice(members))
            yield 1 + self._rng.randrange(300) * MILLISECOND

    def _remove(self, node: Node) -> Script:
        member_id = node.member_id
        staying = self._world.membership.urls.keys() - self._leaving
        if member_id == 0 or (member_id not in self._leaving and len(staying) < 2):
            return
        self._leaving.add(member_id)
        self._world.say(f"remove {node.name}")
        yield self._client.call(MemberRemoveRequest(ID=member_id), timeout_ns=_LIMIT_NS)

    def _replace(self, node: Node) -> Script:
        """Remove a member, immediately add another at its URL, and only then stop the old process.

        In a two-member cluster, wait for the old process to exit by itself. The remaining member needs its vote until
        it learns of the removal.
        """
        yield from self._remove(node)
        if node.member_id not in self._world.membership.removed:
            return
        first_of_two = len(self._world.voters()) == 1
        add = self._add(node.url, self._rng.random() < 0.3)
        yield next(add)
        yield 1 + self._rng.choice((0, 100, 3_000)) * MILLISECOND
        while first_of_two and not node.gone:
            yield 100 * MILLISECOND
        node.gone = True
        node.kill()
        yield from add

    def _add(self, url: str, learner: bool) -> Script:
        world = self._world
        node = world.new_node(url)
        node.joining = True
        world.say(f"add {node.name} at {node.url}{' as a learner' if learner else ''}")
        automatic = learner and world.plan.autopilot and self._rng.random() < 0.7
        request = MemberAddRequest(peerURLs=[node.url], isLearner=learner)
        yield self._client.call(request, None, _LIMIT_NS, {b"quorate-promote": b"auto"} if automatic else None)
        for _ in range(20):
            node.start()
            yield 700 * MILLISECOND
            if not learner or automatic or not world.faulty or node.gone:
                return
            promoted = self._client.call(MemberPromoteRequest(ID=node.member_id))
            yield promoted
            if promoted.response is not None:
                return
