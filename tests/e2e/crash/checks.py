"""Invariants that are checked on every member once the cluster is no longer disturbed."""

import re
import threading
import time
from collections.abc import Iterator

import grpc

from quorate.proto import rpc_pb2 as pb
from quorate.proto.kv_pb2 import Event
from tests.e2e.crash.fleet import RECOVERY_S, Fleet
from tests.e2e.crash.history import History
from tests.e2e.crash.writers import Client, is_transient
from tests.support.oracle import Member
from tests.support.waiting import until

RESPONSE_TIMEOUT_S = 60.0
CONFIGURATION = re.compile(r"switched to configuration ([^\"]*)")


def check(fleet: Fleet, history: History) -> None:
    """Check all invariants, and add the writers' recorded requests to `history`. Stop the writers first."""
    fleet.leader()
    revision = common_revision(fleet)
    assert revision >= fleet.record.revision, f"at revision {revision}, and {fleet.record.revision} was acknowledged"
    fleet.check_running()
    check_membership(fleet)
    history.add_record(fleet.record)
    check_history(fleet, history, revision)
    for member in fleet.members:
        with fleet.client(member) as client:
            check_state(member.name, client, history, revision)
    check_hashes(fleet, revision)


def common_revision(fleet: Fleet) -> int:
    """Wait until all members have applied the requests in flight, and return their common revision."""
    deadline = time.monotonic() + RECOVERY_S
    while True:
        revisions = {member.name: read_index(fleet, member) for member in fleet.members}
        if len(set(revisions.values())) == 1:
            return revisions.popitem()[1]
        assert time.monotonic() < deadline, f"the members stay at different revisions: {revisions}"
        time.sleep(0.1)


def read_index(fleet: Fleet, member: Member) -> int:
    """Wait until a member serves a linearizable read, and return the revision of the response."""
    deadline = time.monotonic() + RECOVERY_S
    refusal = None
    while time.monotonic() < deadline:
        fleet.check_running()
        try:
            with fleet.client(member) as client:
                response = client.call("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0", count_only=True))
                return int(response.header.revision)
        except grpc.RpcError as error:
            if not is_transient(error):
                raise
            refusal = error.details()
        time.sleep(0.05)
    raise AssertionError(f"{member.name} serves no reads: {refusal}: {member.log_tail()}")


def check_membership(fleet: Fleet) -> None:
    """Check that each member's member list and Raft configuration reflect all membership changes."""
    wanted = {(fleet.ids[member.name], member.peer_url, False) for member in fleet.members}
    ids = sorted(fleet.ids[member.name] for member in fleet.members)
    # etcd 3.7 logs Raft IDs in hexadecimal, and etcd 3.6 in decimal.
    configurations = [f"voters=({' '.join(format(one, base) for one in ids)})" for base in "dx"]
    for member in fleet.members:
        with fleet.client(member) as client:
            listed = client.call("Cluster/MemberList", pb.MemberListRequest(), RESPONSE_TIMEOUT_S).members
        found = {(entry.ID, *entry.peerURLs, entry.isLearner) for entry in listed}
        assert found == wanted, f"{member.name} lists {found}, not {wanted}"
        *_, configuration = CONFIGURATION.findall(member.log())
        assert configuration in configurations, f"{member.name}'s raft has {configuration}, not {configurations}"


def check_history(fleet: Fleet, history: History, revision: int) -> None:
    """Check that a watch on each member returns the same events, including every acknowledged write in order."""
    first = history.revision + 1
    if revision < first:
        return
    replays = [list(replay(fleet, member, first, revision)) for member in fleet.members]
    for member, events in zip(fleet.members, replays, strict=True):
        assert events == replays[0], f"{member.name} and {fleet.members[0].name} return different events"
    history.replay(replays[0], revision)


def replay(fleet: Fleet, member: Member, first: int, last: int) -> Iterator[Event]:
    """Yield the events of revisions `first` to `last` from a watch."""
    finished = threading.Event()
    create = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=first)

    def requests() -> Iterator[pb.WatchRequest]:
        yield pb.WatchRequest(create_request=create)
        finished.wait()

    with fleet.client(member) as client:
        call = client.stream("Watch/Watch", requests(), RESPONSE_TIMEOUT_S)
        try:
            at = 0
            while at < last:
                response = next(call)
                assert not response.canceled, response
                for event in response.events:
                    at = event.kv.mod_revision
                    if at <= last:
                        yield event
        finally:
            finished.set()
            call.cancel()


def check_state(name: str, client: Client, history: History, revision: int) -> None:
    """Check that a server's keys at `revision` equal the result of replaying the history, and that no lease is lost."""
    request = pb.RangeRequest(key=b"\0", range_end=b"\0", revision=revision, serializable=True)
    found = {kv.key: kv for kv in client.call("KV/Range", request, RESPONSE_TIMEOUT_S).kvs}
    for key in found.keys() | history.state.keys():
        assert found.get(key) == history.state.get(key), (
            f"{name} has {found.get(key)}, the history {history.state.get(key)}"
        )
    leases = {each.ID for each in client.call("Lease/LeaseLeases", pb.LeaseLeasesRequest(), RESPONSE_TIMEOUT_S).leases}
    assert history.leases <= leases, f"{name} has lost leases: {history.leases - leases}"


def check_hashes(fleet: Fleet, revision: int) -> None:
    """Check that all members have the same HashKV at `revision`. Retry if autopilot compacts between two calls."""
    hashes = {}

    def have_one_compact_revision() -> bool:
        for member in fleet.members:
            with fleet.client(member) as client:
                response = client.call("Maintenance/HashKV", pb.HashKVRequest(revision=revision), RESPONSE_TIMEOUT_S)
            hashes[member.name] = (response.compact_revision, response.hash)
        return len({compacted for compacted, _ in hashes.values()}) == 1

    until(have_one_compact_revision, RECOVERY_S, lambda: f"the members' compact revisions differ: {hashes}")
    assert len(set(hashes.values())) == 1, f"at revision {revision} the members differ: {hashes}"
