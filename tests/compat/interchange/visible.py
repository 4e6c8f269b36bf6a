"""Helpers that fill a member with every kind of data, and read back all the state that clients can see."""

from dataclasses import dataclass
from typing import Any

from quorate.proto import rpc_pb2 as pb
from tests.support import rpc
from tests.support.oracle import Member

NOSPACE = pb.AlarmType.NOSPACE


@dataclass
class View:
    """The client-visible state, except Raft terms and times. It must survive a switch between Quorate and upstream."""

    revision: int
    compact_revision: int
    hash: int
    kvs: list[bytes]
    at_older_revisions: list[list[bytes]]
    leases: dict[int, tuple[int, list[bytes]]]
    history: list[bytes]
    members: list[bytes]
    cluster_id: int
    alarms: list[tuple[int, int]]


class Client(rpc.Client):
    """A gRPC client that writes the test history and reads a `View`."""

    def __init__(self, member: Member) -> None:
        super().__init__(member.endpoint)

    def call(self, method: str, request: Any, timeout: float = 10, **how: Any) -> Any:
        return super().call(method, request, timeout, wait_for_ready=True, **how)

    def range_all(self, revision: int = 0) -> pb.RangeResponse:
        """Read every key."""
        return self.call("KV/Range", pb.RangeRequest(key=b"\0", range_end=b"\0", revision=revision))

    def put(self, key: bytes, value: bytes, lease: int = 0) -> pb.PutResponse:
        """Write one key."""
        return self.call("KV/Put", pb.PutRequest(key=key, value=value, lease=lease))

    def alarm(self, action: int, member_id: int = 0) -> pb.AlarmResponse:
        """Send an Alarm request for NOSPACE. Action 0 lists the alarms, 1 raises the alarm, and 2 disarms it."""
        kind = NOSPACE if action else pb.AlarmType.NONE
        return self.call("Maintenance/Alarm", pb.AlarmRequest(action=action, memberID=member_id, alarm=kind))

    def watch_history(self, start: int, end: int) -> list[bytes]:
        """Return every event from one revision to another, with the previous values."""
        stream = self.channel.stream_stream(*rpc.parts("Watch/Watch"))
        create = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=start, prev_kv=True)
        call = stream(iter([pb.WatchRequest(create_request=create)]), timeout=10)
        events: list[bytes] = []
        for response in call:
            assert not response.canceled, response
            events += [event.SerializeToString() for event in response.events]
            if response.events and response.events[-1].kv.mod_revision >= end:
                break
        call.cancel()
        return events

    def leases(self) -> dict[int, tuple[int, list[bytes]]]:
        """Return the granted TTL and the attached keys of each lease, by lease ID."""
        listed = self.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())
        found = {}
        for status in listed.leases:
            request = pb.LeaseTimeToLiveRequest(ID=status.ID, keys=True)
            answer = self.call("Lease/LeaseTimeToLive", request)
            assert 0 < answer.TTL <= answer.grantedTTL
            found[status.ID] = (answer.grantedTTL, sorted(answer.keys))
        return found

    def hash_kv(self) -> pb.HashKVResponse:
        """Hash the whole history."""
        return self.call("Maintenance/HashKV", pb.HashKVRequest())

    def view(self) -> View:
        """Read all client-visible state."""
        everything = self.range_all()
        hashed = self.hash_kv()
        revision, compacted = everything.header.revision, hashed.compact_revision
        first = max(compacted, 1)
        older = range(first, revision, max(1, (revision - first) // 5))
        members = self.call("Cluster/MemberList", pb.MemberListRequest(linearizable=True))
        return View(
            revision,
            compacted,
            hashed.hash,
            [kv.SerializeToString() for kv in everything.kvs],
            [[kv.SerializeToString() for kv in self.range_all(rev).kvs] for rev in older],
            self.leases(),
            self.watch_history(first, revision),
            [member.SerializeToString() for member in members.members],
            everything.header.cluster_id,
            [(alarm.memberID, alarm.alarm) for alarm in self.alarm(0).alarms],
        )

    def write_history(self, number: int) -> None:
        """Write keys, leases, deletions and a compaction, then raise the NOSPACE alarm. `number` varies the data."""
        member_id = self.range_all().header.member_id
        self.alarm(2, member_id)
        lease = 1000 + number
        self.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=5000 + number))
        self.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease + 500, TTL=900))
        for part in range(30):
            self.put(b"k%02d" % part, b"%d of %d" % (part, number) * part, lease if part % 3 == 0 else 0)
        self.put(b"gone with its lease %d" % number, b"x", lease + 500)
        self.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease + 500))
        for part in range(0, 30, 7):
            request = pb.DeleteRangeRequest(key=b"k%02d" % part, range_end=b"k%02d" % (part + 2))
            self.call("KV/DeleteRange", request)
        revision = self.put(b"k00", b"back").header.revision
        compaction = pb.CompactionRequest(revision=revision - 15, physical=True)
        self.call("KV/Compact", compaction)
        for part in range(10):
            compare = pb.Compare(key=b"t%d" % part, target=pb.Compare.VERSION, result=pb.Compare.GREATER, version=1)
            change = [pb.RequestOp(request_put=pb.PutRequest(key=b"t%d" % part, value=b"%d" % number))]
            both = [*change, pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=b"k%02d" % part))]
            self.call("KV/Txn", pb.TxnRequest(compare=[compare], success=change, failure=both))
        self.alarm(1, member_id)
