"""Simulated lease holders: they grant, attach keys, renew and list, and then revoke or abandon the lease."""

from google.protobuf.message import Message

from quorate.base.units import MILLISECOND, SECOND
from quorate.proto import rpc_pb2 as pb
from quorate.sim.clients import LEASED, Client, Script
from quorate.sim.workload.keys import put_op


def lease_script(client: Client) -> Script:
    """Hold one lease after another. A busy holder uses its lease far more often than it would have to renew it.

    As in etcd's client, renewals keep their pace even if a member does not respond.
    """
    rng, world = client.rng, client.world
    while world.active:
        lease_id = rng.getrandbits(62) + 1
        busy = rng.random() < 0.6
        grant = client.call(pb.LeaseGrantRequest(ID=lease_id, TTL=5 if busy else rng.randrange(1, 5)))
        yield grant
        if not isinstance(grant.response, pb.LeaseGrantResponse):
            yield 100 * MILLISECOND
            continue
        for _ in range(rng.randrange(4)):
            client.call(_attach(client, lease_id))
        for _ in range(rng.randrange(120 if busy else 6)):
            yield int((0.15 if busy else grant.response.TTL) * rng.uniform(0.2, 0.9) * SECOND)
            client.call(pb.LeaseKeepAliveRequest(ID=lease_id))
            if rng.random() < 0.4:
                client.call(_attach(client, lease_id))
            if rng.random() < 0.2:
                client.call(pb.LeaseTimeToLiveRequest(ID=lease_id, keys=True))
            if rng.random() < 0.1:
                client.call(pb.LeaseLeasesRequest())
            if not world.active:
                return
        if rng.random() < 0.4:
            yield client.call(pb.LeaseRevokeRequest(ID=lease_id))
            if rng.random() < 0.5:
                yield client.call(pb.LeaseKeepAliveRequest(ID=lease_id))
        yield int(rng.uniform(0.05, 1.0) * SECOND)


def _attach(client: Client, lease_id: int) -> Message:
    """Return a write that attaches one of the common keys to the lease, or one or more of its own keys."""
    rng = client.rng
    keys = [b"%s%x.%d" % (LEASED, lease_id, number) for number in rng.sample(range(8), rng.randrange(1, 5))]
    if rng.random() < 0.3:
        return pb.TxnRequest(success=[put_op(key, client.value(), lease_id) for key in keys])
    return client.put(client.key() if rng.random() < 0.2 else keys[0], lease_id)
