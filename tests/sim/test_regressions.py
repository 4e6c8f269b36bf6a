"""Minimal regression tests for bugs that the simulator found."""

from quorate import errors
from quorate.base.units import MILLISECOND, SECOND
from quorate.errors import RpcError
from quorate.interfaces import Completion, NullLog
from quorate.membership.member import Member
from quorate.mvcc.loading import Loading
from quorate.peer.exchange import Exchange, WholeReply
from quorate.proto.rpc_pb2 import LeaseGrantRequest, LeaseRevokeRequest, PutRequest
from quorate.raft.types import MSG_APP, MSG_HEARTBEAT, MSG_PROP, MSG_VOTE, MSG_VOTE_RESP, ConfState, Message
from quorate.server.shared.entry import LEASE_REVOKE, PUT
from quorate.sim.messages import PeerNet
from quorate.sim.plan import Plan
from quorate.sim.wires import End, Port
from quorate.sim.world import World
from quorate.storage.wal_reader import valid_snapshots
from quorate.storage.wal_record import WalSnapshot
from tests.sim.fault_free import leader_of, start_without_faults
from tests.unit.raft.group import Member as RaftMember
from tests.unit.raft.group import storage_with


class Outcome(Completion):
    def __init__(self) -> None:
        self.error: RpcError | None = None
        self.done = False

    def complete(self, response: bytes) -> None:
        self.done = True

    def fail(self, error: RpcError) -> None:
        self.done = True
        self.error = error


def fault_free_cluster(members: int) -> World:
    plan = Plan(1, members)
    plan.sync_ns = MILLISECOND // 10
    return start_without_faults(plan)


def test_candidate_asks_for_votes_only_after_its_own_vote_is_durable() -> None:
    # If a candidate requested votes before persisting its own vote, it could restart with a shorter log, campaign again
    # in the same term, and win the election with the votes from its first campaign.
    node = RaftMember(1, storage_with([], [1, 2, 3])).node
    node.campaign()
    ready = node.ready()
    assert [message.type for message in ready.messages] == [MSG_VOTE, MSG_VOTE]
    assert ready.must_sync
    assert ready.early == 0


def test_leader_sends_entries_before_its_own_fsync() -> None:
    member = RaftMember(1, storage_with([], [1, 2, 3]))
    member.node.campaign()
    member.work()
    member.node.step(Message(MSG_VOTE_RESP, 1, 2, member.raft.term))
    ready = member.node.ready()
    assert {message.type for message in ready.messages} == {MSG_APP}
    assert ready.must_sync
    assert ready.early == len(ready.messages)


def test_deposed_leader_does_not_forward_lease_expiry_to_new_leader() -> None:
    # The leader decides to revoke a lease, and learns of a new leader before it proposes the revocation. It must not
    # forward the proposal, because the client may have renewed the lease on the new leader (etcd's issue 17425).
    world = fault_free_cluster(3)
    old = leader_of(world)
    other = next(node for node in world.nodes.values() if node is not old)
    server, components = old.server, old.components
    assert server is not None
    assert components is not None
    sent: list[Message] = []
    assert isinstance(components.transport, PeerNet)
    send = components.transport.send
    components.transport.send = lambda messages: (sent.extend(messages), send(messages))[1]  # type: ignore[method-assign]
    outcomes: list[errors.RpcError | None] = []
    server.proposer.propose_leading(LEASE_REVOKE, LeaseRevokeRequest(ID=7), outcomes.append)
    term = server.raft.term + 1
    server.raft.step(Message(MSG_HEARTBEAT, old.member_id, other.member_id, term))
    world.clock.run_until(world.clock.now_ns + 50 * MILLISECOND)
    assert outcomes == [errors.LEADER_CHANGED]
    assert not [message for message in sent if message.type == MSG_PROP]


def test_deposed_leader_with_stalled_fsync_does_not_renew_leases() -> None:
    # The old leader's Raft node has stepped down, but its server is waiting for an fsync and has not noticed. If that
    # server renewed a lease, the new leader would not know, and would expire the lease earlier than the client expects.
    world = fault_free_cluster(3)
    old = leader_of(world)
    server = old.server
    assert server is not None
    server.raft._durable_log._inline_ns = 0
    request = LeaseGrantRequest(ID=7, TTL=5)
    server.leasing.grant(request, request.SerializeToString(), Outcome())
    world.clock.run_until(world.clock.now_ns + SECOND)
    assert server.lessor.exists(7)
    old.disk.stall, old.disk.stall_ns = 1.0, 3600 * SECOND
    put = PutRequest(key=b"k", value=b"v")
    server.proposer.submit(PUT, put, put.SerializeToString(), Outcome())
    world.network.isolate(old.name, list(world.nodes))
    world.clock.run_until(world.clock.now_ns + 4 * SECOND)
    assert server.raft.leading  # The server has not yet noticed that it was deposed.
    answers: list[tuple[int, RpcError | None]] = []
    server.leasing.renew(7, lambda ttl_s, error: answers.append((ttl_s, error)))
    world.clock.run_until(world.clock.now_ns + SECOND)
    assert not [ttl_s for ttl_s, error in answers if ttl_s > 0]
    lookups: list[object] = []
    server.leasing.time_to_live(7, False, "", lambda *found: lookups.append(found))
    assert not lookups


def test_writes_through_a_follower_wait_for_a_slow_connection_to_the_leader() -> None:
    # The follower must not drop the proposal: nothing retries it, so the client would time out after 7 s.
    world = fault_free_cluster(3)
    leader = leader_of(world)
    server = next(node for node in world.nodes.values() if node is not leader).server
    assert server is not None
    world.network.faults.buffer_bytes = 5_000
    outcomes = [Outcome() for _ in range(20)]
    for outcome in outcomes:
        request = PutRequest(key=b"k", value=bytes(3_000))
        server.proposer.submit(PUT, request, request.SerializeToString(), outcome)
        world.clock.run_until(world.clock.now_ns + MILLISECOND)
    world.clock.run_until(world.clock.now_ns + 2 * SECOND)
    assert not world.history.problems
    assert all(outcome.done and outcome.error is None for outcome in outcomes)


def test_removed_leader_still_responds_to_member_promote() -> None:
    # A removed leader keeps leading until it exits half a second later, but is no longer in its own Raft configuration.
    world = fault_free_cluster(3)
    leader = leader_of(world)
    server = leader.server
    assert server is not None
    # Wait until the health check counts all members as connected.
    world.clock.run_until(world.clock.now_ns + 6 * SECOND)
    added: list[Member | None] = []
    server.members.add(["http://n9:2380"], True, lambda member, _error: added.append(member))
    world.clock.run_until(world.clock.now_ns + SECOND)
    assert added[0] is not None
    removed: list[RpcError | None] = []
    server.members.remove(leader.member_id, removed.append)
    while not removed:
        world.clock.step()
    assert removed == [None]
    answers: list[RpcError | None] = []
    server.members.promote(added[0].id, answers.append)
    world.clock.run_until(world.clock.now_ns + SECOND)
    assert answers == [errors.LEARNER_NOT_READY]


def test_hash_requested_during_snapshot_install_uses_the_new_store() -> None:
    # The hash was once computed with the revision of the old store and the keys of the new store. Members compare their
    # hashes, so that bug could raise a false corruption alarm.
    world = fault_free_cluster(1)
    node = leader_of(world)
    server, components = node.server, node.components
    assert server is not None
    assert components is not None
    store = components.store
    hashes: list[tuple[int, int, int]] = []
    components.backend.hold()  # Block database commits, as a snapshot installation does.
    store.hash_by_rev(0, lambda *found: hashes.append(found))
    for number in range(3):
        request = PutRequest(key=b"k", value=b"%d" % number)
        server.proposer.submit(PUT, request, request.SerializeToString(), Outcome())
    world.clock.run_until(world.clock.now_ns + SECOND)
    assert store.current_rev == 4
    loading = Loading(components.backend, components.lessor)
    while loading.step(100):
        pass
    store.restore_from(components.backend, loading)
    components.backend.release()
    world.clock.run_until(world.clock.now_ns + SECOND)
    store.hash_by_rev(0, lambda *found: hashes.append(found))
    world.clock.run_until(world.clock.now_ns + SECOND)
    assert len(hashes) == 2
    assert hashes[0] == hashes[1]


def test_wal_never_records_an_older_snapshot_after_a_newer_one() -> None:
    # The bug: the leader's snapshot arrived while the member was saving an older local snapshot, and the member wrote
    # the WAL record of the older snapshot last.
    world = fault_free_cluster(1)
    node = leader_of(world)
    server, components = node.server, node.components
    assert server is not None
    assert components is not None
    index, state = server.applier.applied_index, components.node.status().config
    conf_state = ConfState(list(state.voters))
    term = components.raft_storage.term(index)
    components.raft_storage.create_snapshot(index, conf_state, b"")
    server.raft.snapshot_written(WalSnapshot(index, term, conf_state))
    world.clock.run_until(world.clock.now_ns + SECOND)
    server.raft.snapshot_written(WalSnapshot(index - 1, term, conf_state))
    world.clock.run_until(world.clock.now_ns + SECOND)
    recorded = [snapshot.index for snapshot in valid_snapshots(node.disk, "d/member/wal", NullLog())]
    assert recorded == [0, index]


def test_purge_during_shutdown_keeps_needed_wal_segments() -> None:
    # Shutdown releases the locks on the WAL segments, and a purge deletes any segment that is not locked.
    world = fault_free_cluster(1)
    node = leader_of(world)
    server = node.server
    assert server is not None
    server.config.max_wals = 1
    outcomes = []
    for number in range(40):
        outcome = Outcome()
        request = PutRequest(key=b"k", value=b"%d" % number * 2000)
        server.proposer.submit(PUT, request, request.SerializeToString(), outcome)
        outcomes.append(outcome)
        world.clock.run_until(world.clock.now_ns + 20 * MILLISECOND)
    assert all(outcome.done for outcome in outcomes)
    before = node.disk.list_dir("d/member/wal")
    assert len(before) > 2
    stopped: list[bool] = []
    server.proposer.submit(PUT, request, request.SerializeToString(), Outcome())
    world.clock.run_until(world.clock.now_ns + MILLISECOND)
    node.loop.call(lambda: server.stop(lambda: stopped.append(True)))
    while node.loop.workers[1].job is None:  # Wait until the final database commit starts.
        world.clock.step()
    server.snapshots.purge()
    world.clock.run_until(world.clock.now_ns + 10 * SECOND)
    assert stopped
    node.kill()
    node.start()
    world.clock.run_until(world.clock.now_ns + 5 * SECOND)
    assert node.server is not None
    assert node.server.store.current_rev == 42


def test_last_remaining_member_becomes_leader_after_a_kill() -> None:
    # The bug: the member had applied its peer's removal, but the WAL did not record that entry as committed.
    world = fault_free_cluster(2)
    node = leader_of(world)
    other = next(one for one in world.nodes.values() if one is not node)
    assert node.server is not None
    removed: list[RpcError | None] = []
    node.server.members.remove(other.member_id, removed.append)
    world.clock.run_until(world.clock.now_ns + 5 * SECOND)
    assert removed == [None]
    node.kill()
    node.start()
    world.clock.run_until(world.clock.now_ns + 5 * SECOND)
    assert node.server.raft.leading


def test_rebooted_machine_resets_connections_from_before_the_crash() -> None:
    # Without a TCP reset, the peers would never reconnect. A new member that does not know their addresses would then
    # stay isolated.
    world = fault_free_cluster(2)
    ends, errors = [], []
    for node in world.nodes.values():
        port = Port(world, node, lambda: None)  # type: ignore[arg-type, return-value]
        reply = WholeReply(100, lambda _status, _body, error: errors.append(error))
        ends.append(End(port, Exchange(node.loop.monotonic_ns, b"GET", reply, 3600 * SECOND)))
    local, remote = ends
    local.other, remote.other = remote, local
    remote.port.die(silently=True)
    remote.port.node.kill()
    world.clock.run_until(world.clock.now_ns + 5 * SECOND)
    assert not local.over
    remote.port.node.start()
    local.pump()
    world.clock.run_until(world.clock.now_ns + SECOND)
    assert local.over
    assert errors == ["EOF"]
