"""Simulated clients that send many writes at once on one connection, so that the writes wait for admission."""

from typing import Final

from quorate.base.units import MILLISECOND
from quorate.proto.rpc_pb2 import PutRequest
from quorate.sched.limits import QUANTUM_BYTES
from quorate.sim.clients import Client, Script
from quorate.sim.history import Op
from quorate.sim.node import Node

# The most puts, and their largest value. A turn admits many of the first kind, and the last kind needs several turns.
_BURSTS: Final = ((40, 1), (30, QUANTUM_BYTES // 2), (6, 3 * QUANTUM_BYTES))
_PAUSE_NS: Final = 1_500 * MILLISECOND


def burst(client: Client, node: Node, count: int, value_bytes: int, timeout_ns: int = 0) -> list[Op]:
    """Start puts of different sizes, so that a small one could overtake a large one."""
    values = [client.value() + b"x" * client.rng.randrange(value_bytes) for _ in range(count)]
    return [client.call(PutRequest(key=client.name.encode(), value=value), node, timeout_ns) for value in values]


def flood_script(clients: list[Client]) -> Script:
    """Let some of the clients send a burst at about the same time, mostly to the same member, again and again."""
    rng, world = clients[0].rng, clients[0].world
    while world.active and world.faulty:
        node = clients[0].node()
        for client in rng.choices(clients, k=3):
            count, value_bytes = rng.choice(_BURSTS)
            burst(client, node if rng.random() < 0.8 else client.node(), rng.randint(count // 2, count), value_bytes)
            yield rng.randrange(1, 5 * MILLISECOND)
        yield rng.randrange(1, _PAUSE_NS)
