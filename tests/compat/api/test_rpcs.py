"""Every RPC, with valid and invalid arguments, compared request by request with upstream etcd.

Both servers get the same requests, and their responses are compared line by line. IDs, terms and Raft indexes are
masked. A line in which etcd 3.5.1 differs from later versions, which Quorate follows, is listed in DIFFERENCES with the
reason, and must differ from 3.5.1's. DIFFERENCES_3_7 lists the differences from etcd 3.7.
"""

import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest

from quorate.proto import health_pb2, v3election_pb2, v3lock_pb2
from quorate.proto import rpc_pb2 as pb
from tests.compat.api.client import Client
from tests.support.oracle import running
from tests.support.waiting import until

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

KV, LEASE, CLUSTER = "/etcdserverpb.KV/", "/etcdserverpb.Lease/", "/etcdserverpb.Cluster/"
MAINTENANCE, AUTH, WATCH = "/etcdserverpb.Maintenance/", "/etcdserverpb.Auth/", "/etcdserverpb.Watch/Watch"
LOCK, ELECTION, HEALTH = "/v3lockpb.Lock/", "/v3electionpb.Election/", "/grpc.health.v1.Health/"

COMMON_REVISION = 200

Lines = list[tuple[str, Any]]


def put_op(key=b"k", **fields):
    return pb.RequestOp(request_put=pb.PutRequest(key=key, **fields))


def get_op(key=b"k", **fields):
    return pb.RequestOp(request_range=pb.RangeRequest(key=key, **fields))


def delete_op(key=b"k", **fields):
    return pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key, **fields))


def txn_op(success=(), failure=()):
    return pb.RequestOp(request_txn=pb.TxnRequest(success=success, failure=failure))


def kv(client: Client) -> Lines:
    def call(name, request, response):
        return client.call_masked(KV + name, request, response)

    lines: Lines = []
    for key, value in ((b"a", b"3"), (b"b", b"2"), (b"c", b"1"), (b"b", b"9")):
        lines.append(("put", call("Put", pb.PutRequest(key=key, value=value), pb.PutResponse)))
    ranges = {
        "one": {"key": b"a"},
        "prefix": {"key": b"a", "range_end": b"c"},
        "from key": {"key": b"b", "range_end": b"\0"},
        "all": {"key": b"\0", "range_end": b"\0"},
        "inverted": {"key": b"c", "range_end": b"a"},
        "empty key": {},
        "empty key from": {"range_end": b"\0"},
        "limit": {"key": b"a", "range_end": b"z", "limit": 2},
        "negative limit": {"key": b"a", "range_end": b"z", "limit": -1},
        "old": {"key": b"a", "range_end": b"z", "revision": 3},
        "negative revision": {"key": b"a", "revision": -3},
        "future": {"key": b"a", "revision": 99},
        "count": {"key": b"a", "range_end": b"z", "count_only": True, "limit": 1},
        "keys": {"key": b"a", "range_end": b"z", "keys_only": True},
        "sorted": {"key": b"a", "range_end": b"z", "sort_order": 2, "sort_target": 4},
        "by version": {"key": b"a", "range_end": b"z", "sort_target": 1, "sort_order": 1, "limit": 2},
        "min mod": {"key": b"a", "range_end": b"z", "min_mod_revision": 4},
        "max create": {"key": b"a", "range_end": b"z", "max_create_revision": 2, "limit": 1},
        "serializable": {"key": b"a", "serializable": True},
        "sort order": {"key": b"a", "range_end": b"z", "sort_order": 7},
    }
    for name, fields in ranges.items():
        lines.append((f"range {name}", call("Range", pb.RangeRequest(**fields), pb.RangeResponse)))
    puts = {
        "empty key": {"value": b"v"},
        "previous": {"key": b"a", "value": b"4", "prev_kv": True},
        "previous of none": {"key": b"new", "prev_kv": True},
        "ignored value given": {"key": b"a", "value": b"v", "ignore_value": True},
        "ignored lease given": {"key": b"a", "lease": 7, "ignore_lease": True},
        "all that is wrong": {"value": b"v", "ignore_value": True, "lease": 7, "ignore_lease": True},
        "ignored value": {"key": b"a", "ignore_value": True},
        "ignored value of none": {"key": b"none", "ignore_value": True},
        "ignored lease of none": {"key": b"none", "ignore_lease": True},
        "unknown lease": {"key": b"a", "lease": 12345},
        "unknown lease and none": {"key": b"none", "lease": 12345, "ignore_value": True},
    }
    for name, fields in puts.items():
        lines.append((f"put {name}", call("Put", pb.PutRequest(**fields), pb.PutResponse)))
    deletes = {
        "empty key": {},
        "none": {"key": b"none", "prev_kv": True},
        "one": {"key": b"new", "prev_kv": True},
        "range": {"key": b"b", "range_end": b"c", "prev_kv": True},
        "inverted": {"key": b"z", "range_end": b"a"},
    }
    for name, fields in deletes.items():
        lines.append((f"delete {name}", call("DeleteRange", pb.DeleteRangeRequest(**fields), pb.DeleteRangeResponse)))
    for raw in (b"\xff", b"\x08\x01", b"\x0f", b"\x00", b"\x0c", b"\x12\x01v\x0a\x01raw"):
        lines.append((f"raw put {raw.hex()}", call("Put", raw, pb.PutResponse)))
    lines.append(("range with an empty end", call("Range", b"\x0a\x01a\x12\x00", pb.RangeResponse)))
    lines.append(("delete with an empty end", call("DeleteRange", b"\x0a\x02zz\x12\x00", pb.DeleteRangeResponse)))
    big = pb.PutRequest(key=b"big", value=b"v" * 1_600_000)
    lines.append(("put too large", call("Put", big, pb.PutResponse)))
    big = pb.PutRequest(key=b"big", value=b"v" * 2_200_000)
    lines.append(("put beyond the message limit", call("Put", big, pb.PutResponse)))
    return lines


def compare(key=b"k", **fields):
    return pb.Compare(key=key, **fields)


def txn(client: Client) -> Lines:
    client.call(KV + "Put", pb.PutRequest(key=b"k", value=b"v"), pb.PutResponse)
    k = [put_op()]
    requests = {
        "empty": {},
        "read": {"success": [get_op(), get_op(b"none", range_end=b"z")]},
        "read of the future": {"success": [get_op(revision=999)]},
        "read of the negative": {"success": [get_op(revision=-1)]},
        "write": {"success": [put_op(b"t", value=b"1", prev_kv=True), get_op(b"t"), delete_op(b"t", prev_kv=True)]},
        "no change": {"success": [delete_op(b"none"), get_op()]},
        "failed": {"compare": [compare(mod_revision=1, target=2)], "failure": [get_op()]},
        "nested": {"success": [txn_op([put_op(b"n")]), get_op(b"n")]},
        "bad read after put": {"success": [put_op(b"partial"), get_op(revision=999)]},
        "unknown lease": {"success": [put_op(b"partial"), put_op(b"q", lease=12345)]},
        "none to ignore": {"success": [put_op(b"partial"), put_op(b"none", ignore_value=True, lease=12345)]},
        "was partial": {"success": [get_op(b"partial")]},
        "empty op": {"success": [pb.RequestOp()]},
        "empty key compared": {"compare": [pb.Compare()], "success": [pb.RequestOp()]},
        "empty key put": {"success": [put_op(b"")]},
        "too many": {"success": [get_op()] * 129},
        "as many as can be": {"success": [get_op()] * 128},
        "nested too many": {"success": [get_op()] * 99 + [txn_op([get_op()] * 29)]},
        "twice": {"success": k + k},
        "twice in failure": {"failure": k + k},
        "put and deleted": {"success": [*k, delete_op(b"a", range_end=b"z")]},
        "put and deleted from key": {"success": [*k, delete_op(b"a", range_end=b"\0")]},
        "put in both": {"success": [txn_op(k, k)]},
        "put in siblings": {"success": [txn_op(k), txn_op(k)]},
        "value of none": {"compare": [compare(b"none", target=3, value=b"")]},
        "value of none differs": {"compare": [compare(b"none", target=3, value=b"x", result=3)]},
        "lease of none": {"compare": [compare(b"none", target=4, lease=0)]},
        "another union": {"compare": [compare(b"k", target=0, mod_revision=9, result=1)]},
        "unknown result": {"compare": [compare(target=0, version=99, result=9)]},
        "unknown target": {"compare": [compare(target=9, version=99)]},
        "unknown target greater": {"compare": [compare(target=9, version=99, result=1)]},
        "a range compared": {"compare": [compare(b"a", range_end=b"z", target=0, version=0, result=1)]},
    }
    lines: Lines = []
    for name, fields in requests.items():
        lines.append((f"txn {name}", client.call_masked(KV + "Txn", pb.TxnRequest(**fields), pb.TxnResponse)))
    return lines


def compaction(client: Client) -> Lines:
    def put():
        return client.call(KV + "Put", pb.PutRequest(key=b"c", value=b"v"), pb.PutResponse).header.revision

    def compact(revision, physical=False):
        request = pb.CompactionRequest(revision=revision, physical=physical)
        return client.call_masked(KV + "Compact", request, pb.CompactionResponse)

    lines: Lines = [("compact zero", compact(0)), ("compact zero again", compact(0)), ("compact minus", compact(-5))]
    revisions = [put() for _ in range(6)]
    lines.append(
        ("hash", client.call_masked(MAINTENANCE + "HashKV", pb.HashKVRequest(revision=revisions[2]), pb.HashKVResponse))
    )
    lines.append(("compact", compact(revisions[2])))
    lines.append(("compact again", compact(revisions[2])))
    lines.append(("compact the future", compact(revisions[5] + 1)))
    for name, revision in (("below", revisions[1]), ("at", revisions[2]), ("above", revisions[3])):
        request = pb.RangeRequest(key=b"c", revision=revision)
        lines.append((f"range {name}", client.call_masked(KV + "Range", request, pb.RangeResponse)))
        if name != "at":
            request = pb.HashKVRequest(revision=revision)
            lines.append((f"hash {name}", client.call_masked(MAINTENANCE + "HashKV", request, pb.HashKVResponse)))
    lines.append(("read-only txn below", client.call_masked(
        KV + "Txn", pb.TxnRequest(success=[get_op(b"c", revision=revisions[0])]), pb.TxnResponse)))  # fmt: skip
    lines.append(("compact the present", compact(revisions[5], True)))
    lines.append(("range now", client.call_masked(KV + "Range", pb.RangeRequest(key=b"c"), pb.RangeResponse)))
    for revision in (-1, revisions[5] + 9):
        request = pb.HashKVRequest(revision=revision)
        lines.append((f"hash at {revision}", client.call_masked(MAINTENANCE + "HashKV", request, pb.HashKVResponse)))
    return lines


def leases(client: Client) -> Lines:
    def grant(lease_id, ttl):
        request = pb.LeaseGrantRequest(ID=lease_id, TTL=ttl)
        return client.call_masked(LEASE + "LeaseGrant", request, pb.LeaseGrantResponse)

    def time_to_live(lease_id, keys=False):
        request = pb.LeaseTimeToLiveRequest(ID=lease_id, keys=keys)
        result = client.call_masked(LEASE + "LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse)
        if isinstance(result, dict) and int(result["TTL"]) > 0:
            result["TTL"] = "running"
            result["keys"] = sorted(result.get("keys", []))  # Upstream returns the keys in random order.
        return result

    lines: Lines = []
    for lease_id, ttl in ((101, 100), (101, 100), (-9, 50), (102, 1), (103, 0), (104, -5), (105, 9000000000)):
        lines.append((f"grant {lease_id} {ttl}", grant(lease_id, ttl)))
    lines.append(("grant too long", grant(106, 9000000001)))
    automatic = client.call(LEASE + "LeaseGrant", pb.LeaseGrantRequest(TTL=300), pb.LeaseGrantResponse)
    lines.append(("grant any", (automatic.ID > 0, automatic.TTL, automatic.error)))
    for key in (b"l1", b"l2"):
        client.call(KV + "Put", pb.PutRequest(key=key, lease=101), pb.PutResponse)
    lines += [
        ("look", time_to_live(101, True)),
        ("look without keys", time_to_live(101)),
        ("look at none", time_to_live(999, True)),
    ]
    listed = client.call(LEASE + "LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse)
    lines.append(("leases", sorted("any" if status.ID == automatic.ID else str(status.ID) for status in listed.leases)))
    stream = client.open_stream(LEASE + "LeaseKeepAlive", pb.LeaseKeepAliveResponse)
    for lease_id in (101, 999, -9, 0):
        lines.append((f"keep {lease_id}", stream.exchange(pb.LeaseKeepAliveRequest(ID=lease_id))))
    stream.half_close()
    lines.append(("keep-alive's end", stream.take()))
    stream = client.open_stream(LEASE + "LeaseKeepAlive", pb.LeaseKeepAliveResponse)
    lines.append(("keep malformed", stream.exchange(b"\xff")))
    for lease_id in (101, 101, 0, -9):
        request = pb.LeaseRevokeRequest(ID=lease_id)
        lines.append((f"revoke {lease_id}", client.call_masked(LEASE + "LeaseRevoke", request, pb.LeaseRevokeResponse)))
    lines.append(("after", client.call_masked(KV + "Range", pb.RangeRequest(key=b"l1"), pb.RangeResponse)))
    return lines


def create(key=b"w", **fields):
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, **fields))


def watches(client: Client) -> Lines:
    def put(key=b"w", value=b"v"):
        client.call(KV + "Put", pb.PutRequest(key=key, value=value), pb.PutResponse)

    lines: Lines = []
    put()
    put()
    stream = client.open_stream(WATCH, pb.WatchResponse)

    def exchange(name, request, count=1):
        lines.append((f"watch: {name}", stream.exchange(request, count)))

    def record_events(name, act, count=1):
        act()
        lines.append((f"watch: {name}", sorted(stream.take(count), key=lambda result: int(result["watch_id"]))))

    exchange("progress without watchers", pb.WatchRequest(progress_request=pb.WatchProgressRequest()), count=0)
    exchange("nothing", pb.WatchRequest(), count=0)
    exchange("create", create(prev_kv=True))
    exchange("create with an id", create(watch_id=1, filters=[0]))
    exchange("create the next", create(filters=[1, 9], range_end=b"x"))
    exchange("create a negative id", create(watch_id=-7))
    exchange("create a taken id", create(watch_id=-7))
    exchange("create inverted", create(range_end=b"a", watch_id=50))
    exchange("create empty", create(range_end=b"w"))
    exchange(
        "create at a negative revision", create(start_revision=-1, watch_id=51), count=0
    )  # etcd 3.5.1 sends two responses to a watch request with a negative revision.
    exchange("create everything", create(b"", range_end=b"\0", watch_id=60))
    exchange("create the empty key", create(b"", watch_id=61))
    exchange("create the future", create(start_revision=10**9, watch_id=62))
    record_events("put", put)
    record_events(
        "delete", lambda: client.call(KV + "DeleteRange", pb.DeleteRangeRequest(key=b"w"), pb.DeleteRangeResponse)
    )
    twice = pb.TxnRequest(success=[put_op(b"w1"), put_op(b"w2"), delete_op(b"w1")])
    record_events("txn", lambda: client.call(KV + "Txn", twice, pb.TxnResponse), count=0)
    exchange("progress with one in the future", pb.WatchRequest(progress_request=pb.WatchProgressRequest()), count=0)
    exchange("cancel", pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=62)))
    exchange("cancel again", pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=62)), count=0)
    exchange("progress", pb.WatchRequest(progress_request=pb.WatchProgressRequest()), count=0)
    exchange("create again", create(watch_id=62))
    stream.half_close()
    record_events("put after half-close", put)
    stream.cancel()

    revision = client.call(KV + "Range", pb.RangeRequest(key=b"w"), pb.RangeResponse).header.revision
    client.call(KV + "Compact", pb.CompactionRequest(revision=revision), pb.CompactionResponse)
    stream = client.open_stream(WATCH, pb.WatchResponse)
    exchange("create at the compacted", create(start_revision=revision - 1), count=2)
    exchange("create at the compaction", create(start_revision=revision), count=2)
    exchange("progress beside a compacted one", pb.WatchRequest(progress_request=pb.WatchProgressRequest()), count=0)
    exchange("cancel the compacted", pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=0)))
    exchange("malformed", b"\xff")
    stream.cancel()
    stream = client.open_stream(WATCH, pb.WatchResponse, (("hasleader", "true"), ("client-api-version", "3.5")))
    exchange("create with a leader", create())
    stream.cancel()
    return lines


def cluster(client: Client) -> Lines:
    def call(name, request, response):
        # Pause between membership changes. Upstream silently drops a change that arrives before Raft has marked the
        # previous change as applied.
        time.sleep(0.1)
        result = client.call_masked(CLUSTER + name, request, response)
        lost = isinstance(result, tuple) and (result[0] == "DEADLINE_EXCEEDED" or "timed out" in result[1])
        return client.call_masked(CLUSTER + name, request, response) if lost else result

    def shape(result):
        """Mask the members' URLs and IDs, which depend on ports and time."""
        if not isinstance(result, dict):
            return result
        for member in [*result.get("members", []), *([result["member"]] if "member" in result else [])]:
            member["peerURLs"] = ["own url" if url == own_url else url for url in member["peerURLs"]]
            member["clientURLs"] = len(member["clientURLs"])
            if member["ID"] != "own id":
                member["ID"] = "*"
        result.get("members", []).sort(key=lambda member: member["ID"])
        return result

    listed = client.call(CLUSTER + "MemberList", pb.MemberListRequest(), pb.MemberListResponse)
    client.own_id = listed.members[0].ID
    own_url = listed.members[0].peerURLs[0]
    lines: Lines = []
    for linearizable in (False, True):
        request = pb.MemberListRequest(linearizable=linearizable)
        lines.append(("list", shape(call("MemberList", request, pb.MemberListResponse))))
    bad = [
        [],
        [""],
        ["x"],
        ["http://a:1/"],
        ["http://a:1/p"],
        ["http://a"],
        ["ftp://a:1"],
        ["http://a:x"],
        ["http://a:1", "y"],
    ]
    for urls in bad:
        request = pb.MemberAddRequest(peerURLs=urls)
        lines.append((f"add {urls}", call("MemberAdd", request, pb.MemberAddResponse)))
    lines.append(("add own url", call("MemberAdd", pb.MemberAddRequest(peerURLs=[own_url]), pb.MemberAddResponse)))
    add = pb.MemberAddRequest(peerURLs=["http://127.0.0.1:2", "http://127.0.0.1:1"], isLearner=True)
    time.sleep(0.1)
    added = client.call(CLUSTER + "MemberAdd", add, pb.MemberAddResponse)
    learner = added.member.ID
    lines.append(
        ("add a learner", (list(added.member.peerURLs), added.member.isLearner, added.member.name, len(added.members)))
    )
    second = pb.MemberAddRequest(peerURLs=["http://127.0.0.1:3"], isLearner=True)
    lines.append(("add a second learner", call("MemberAdd", second, pb.MemberAddResponse)))
    same = pb.MemberAddRequest(peerURLs=["http://127.0.0.1:2"], isLearner=True)
    lines.append(("add the same url", call("MemberAdd", same, pb.MemberAddResponse)))
    for name, member_id in (("the learner", learner), ("a voter", client.own_id), ("nobody", 77)):
        request = pb.MemberPromoteRequest(ID=member_id)
        lines.append((f"promote {name}", call("MemberPromote", request, pb.MemberPromoteResponse)))
    changes = {
        "update nobody": pb.MemberUpdateRequest(ID=77, peerURLs=["http://127.0.0.1:7"]),
        "update us": pb.MemberUpdateRequest(ID=client.own_id, peerURLs=[own_url, "http://127.0.0.1:9"]),
        "update us back": pb.MemberUpdateRequest(ID=client.own_id, peerURLs=[own_url]),
        "update to a taken url": pb.MemberUpdateRequest(ID=learner, peerURLs=[own_url]),
        "remove nobody": pb.MemberRemoveRequest(ID=77),
        "remove the last voter": pb.MemberRemoveRequest(ID=client.own_id),
        "update the learner": pb.MemberUpdateRequest(ID=learner, peerURLs=["http://127.0.0.1:8"]),
        "remove the learner": pb.MemberRemoveRequest(ID=learner),
        "remove it again": pb.MemberRemoveRequest(ID=learner),
    }
    for name, change in changes.items():
        method = "MemberUpdate" if isinstance(change, pb.MemberUpdateRequest) else "MemberRemove"
        lines.append((name, shape(call(method, change, pb.MemberListResponse))))
    lines.append(
        ("promote the removed", call("MemberPromote", pb.MemberPromoteRequest(ID=learner), pb.MemberPromoteResponse))
    )
    return lines


def maintenance(client: Client) -> Lines:
    def call(name, request, response):
        return client.call_masked(MAINTENANCE + name, request, response)

    lines: Lines = []
    status = call("Status", pb.StatusRequest(), pb.StatusResponse)
    for name in ("version", "dbSize", "dbSizeInUse"):
        assert status.pop(name)
    lines.append(("status", status))
    alarms = {
        "get none": {},
        "activate none": {"action": 1},
        "activate": {"action": 1, "memberID": 77, "alarm": 2},
        "activate again": {"action": 1, "memberID": 77, "alarm": 2},
        "get": {},
        "get another": {"alarm": 1},
        "deactivate another": {"action": 2, "memberID": 78, "alarm": 2},
        "deactivate nobody's": {"action": 2, "alarm": 2},
    }
    for name, fields in alarms.items():
        lines.append((f"alarm {name}", call("Alarm", pb.AlarmRequest(**fields), pb.AlarmResponse)))
    errors = call("Status", pb.StatusRequest(), pb.StatusResponse)["errors"]
    # etcd 3.5 ends each error with a space. Later ones have one or two between the fields, depending on the binary.
    lines.append(("status with an alarm", [error.split() for error in errors]))
    corrupt = {
        "put": (KV + "Put", pb.PutRequest(key=b"m"), pb.PutResponse),
        "delete": (KV + "DeleteRange", pb.DeleteRangeRequest(key=b"m"), pb.DeleteRangeResponse),
        "txn": (KV + "Txn", pb.TxnRequest(success=[put_op()]), pb.TxnResponse),
        "compact": (KV + "Compact", pb.CompactionRequest(revision=1), pb.CompactionResponse),
        "grant": (LEASE + "LeaseGrant", pb.LeaseGrantRequest(TTL=9), pb.LeaseGrantResponse),
        "revoke": (LEASE + "LeaseRevoke", pb.LeaseRevokeRequest(ID=9), pb.LeaseRevokeResponse),
        "read-only txn": (KV + "Txn", pb.TxnRequest(success=[get_op(b"none")]), pb.TxnResponse),
        "range": (KV + "Range", pb.RangeRequest(key=b"none"), pb.RangeResponse),
    }
    for name, (path, request, response) in corrupt.items():
        lines.append((f"corrupt: {name}", client.call_masked(path, request, response)))
    off = pb.AlarmRequest(action=2, memberID=77, alarm=2)
    lines.append(("alarm deactivate", call("Alarm", off, pb.AlarmResponse)))
    lines.append(("alarm deactivate again", call("Alarm", off, pb.AlarmResponse)))
    lines.append(("defragment", call("Defragment", pb.DefragmentRequest(), pb.DefragmentResponse)))
    hashed = call("Hash", pb.HashRequest(), pb.HashResponse)
    lines.append(("hash", (hashed.pop("hash") != 0, hashed)))
    lines.append(("hash kv", call("HashKV", pb.HashKVRequest(), pb.HashKVResponse)))
    for name, target in (("nobody", 0), ("an unknown member", 99), ("us", client.own_id)):
        request = pb.MoveLeaderRequest(targetID=target)
        lines.append((f"move leader to {name}", call("MoveLeader", request, pb.MoveLeaderResponse)))
    downgrades = {
        "validate nothing": {},
        "validate nonsense": {"version": "x.y"},
        "validate one number": {"version": "3"},
        "validate four": {"version": "3.5.0.0"},
        "validate two down": {"version": "3.3"},
        "enable two down": {"action": 1, "version": "3.3.0"},
        "unknown action": {"action": 9, "version": "3.5"},
    }
    for name, fields in downgrades.items():
        lines.append((f"downgrade {name}", call("Downgrade", pb.DowngradeRequest(**fields), pb.DowngradeResponse)))
    lines.append(("downgrade cancel", call("Downgrade", pb.DowngradeRequest(action=2), pb.DowngradeResponse)))
    stream = client.open_stream(MAINTENANCE + "Snapshot", pb.SnapshotResponse)
    stream.send(pb.SnapshotRequest())
    stream.half_close()
    parts = stream.take(3, quiet_s=1)
    lines.append(("snapshot's end", parts[-1]))
    *blobs, last = parts[:-1]
    lines.append(("snapshot's form", (
        sorted(blobs[0]), {len(blob["blob"]) for blob in blobs[:-1]} <= {43692}, blobs[-1]["remaining_bytes"],
        len(last["blob"]), last["remaining_bytes"],
    )))  # fmt: skip
    return lines


def auth_and_health(client: Client) -> Lines:
    lines: Lines = []
    lines.append(("auth status", client.call_masked(AUTH + "AuthStatus", b"", pb.AuthStatusResponse)))
    lines.append(("auth disable", client.call_masked(AUTH + "AuthDisable", b"", pb.AuthDisableResponse)))
    request = pb.AuthenticateRequest(name="root", password="x")
    lines.append(("authenticate", client.call_masked(AUTH + "Authenticate", request, pb.AuthenticateResponse)))
    check = health_pb2.HealthCheckResponse
    for name in ("", "etcdserverpb.KV"):
        request = health_pb2.HealthCheckRequest(service=name)
        lines.append((f"health {name}", client.call_masked(HEALTH + "Check", request, check)))
        stream = client.open_stream(HEALTH + "Watch", check)
        lines.append((f"health watch {name}", stream.exchange_and_close(request)))
        stream.cancel()
    for path in (KV + "Nope", "/nope.Service/Method", "/nope", "nope"):
        lines.append((f"unknown {path}", client.call_masked(path, b"", pb.RangeResponse)))
    status = pb.StatusResponse
    for name, metadata in {
        "hasleader": (("hasleader", "true"),),
        "hasleader otherwise": (("hasleader", "maybe"),),
        "a token": (("token", "nonsense"),),
        "authorization": (("authorization", "nonsense"),),
    }.items():
        result = client.call(MAINTENANCE + "Status", b"", status, metadata)
        lines.append((f"metadata {name}", result if isinstance(result, tuple) else "ok"))
    return lines


def wait_until_deleted(client: Client, key: bytes) -> None:
    """Wait until the server has deleted the key that a canceled call created.

    The next call uses the same key, so a late deletion would remove the key of that call instead.
    """
    until(lambda: not client.call(KV + "Range", pb.RangeRequest(key=key), pb.RangeResponse).kvs, 60)


def locks(client: Client) -> Lines:
    def call(path, request, response):
        return client.call_masked(path, request, response)

    lock, unlock = v3lock_pb2.LockRequest, v3lock_pb2.UnlockRequest
    lines: Lines = []
    for lease in (501, 502):
        client.call(LEASE + "LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=600), pb.LeaseGrantResponse)
    first = call(LOCK + "Lock", lock(name=b"n", lease=501), v3lock_pb2.LockResponse)
    lines.append(("lock", first))
    lines.append(("lock again", call(LOCK + "Lock", lock(name=b"n", lease=501), v3lock_pb2.LockResponse)))
    lines.append(("lock with no such lease", call(LOCK + "Lock", lock(name=b"n", lease=999), v3lock_pb2.LockResponse)))
    method = client.channel.unary_unary(
        LOCK + "Lock", lambda data: data.SerializeToString(), v3lock_pb2.LockResponse.FromString
    )
    gone = method.future(lock(name=b"n", lease=502), timeout=0.5)
    lines.append(("lock times out", gone.exception() is None))
    wait_until_deleted(client, b"n/1f6")
    prefix = pb.RangeRequest(key=b"n/", range_end=b"n0", keys_only=True)
    waiting = method.future(lock(name=b"n", lease=502), timeout=60)
    lines.append(
        ("unlock", call(LOCK + "Unlock", unlock(key=b"n/1f5"), v3lock_pb2.UnlockResponse)["header"] is not None)
    )
    lines.append(("lock after waiting", waiting.result().key))
    kept = client.call(KV + "Range", prefix, pb.RangeResponse)
    lines.append(("keys", [kv.key for kv in kept.kvs]))
    lines.append(("unlock nothing", call(LOCK + "Unlock", unlock(), v3lock_pb2.UnlockResponse)))
    lines.append(
        (
            "unlock what is not locked",
            isinstance(call(LOCK + "Unlock", unlock(key=b"zz"), v3lock_pb2.UnlockResponse), dict),
        )
    )
    nameless = client.call(LOCK + "Lock", lock(lease=501), v3lock_pb2.LockResponse)
    lines.append(("lock without a name", nameless.key))
    own = client.call(LOCK + "Lock", lock(name=b"own"), v3lock_pb2.LockResponse)
    lease = int(own.key.partition(b"/")[2], 16)
    time_to_live = client.call(
        LEASE + "LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease), pb.LeaseTimeToLiveResponse
    )
    lines.append(("lock without a lease", (own.key[:4], time_to_live.grantedTTL)))
    # Quorate's revision is now higher than upstream's, because only Quorate rewrites the key on a repeated Lock call.
    # Later scenarios compare revisions, so write until the server reaches COMMON_REVISION.
    assert client.call(KV + "Put", pb.PutRequest(key=b"level"), pb.PutResponse).header.revision < COMMON_REVISION
    while client.call(KV + "Put", pb.PutRequest(key=b"level"), pb.PutResponse).header.revision < COMMON_REVISION:
        pass
    return lines


def elections(client: Client) -> Lines:
    e = v3election_pb2

    def call(name, request, response):
        return client.call_masked(ELECTION + name, request, response)

    lines: Lines = []
    for lease in (601, 602):
        client.call(LEASE + "LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=600), pb.LeaseGrantResponse)
    lines.append(("leader of none", call("Leader", e.LeaderRequest(name=b"e"), e.LeaderResponse)))
    observer = client.open_stream(ELECTION + "Observe", e.LeaderResponse)
    lines.append(("observe nobody", observer.exchange_and_close(e.LeaderRequest(name=b"e"), count=0)))
    won = client.call(ELECTION + "Campaign", e.CampaignRequest(name=b"e", lease=601, value=b"a"), e.CampaignResponse)
    lines.append(
        ("campaign", (won.leader.name, won.leader.key, won.leader.lease, won.leader.rev == won.header.revision))
    )
    lines.append(("observe the first", observer.take()))
    lines.append(("leader", call("Leader", e.LeaderRequest(name=b"e"), e.LeaderResponse)))
    again = e.CampaignRequest(name=b"e", lease=601, value=b"b")
    lines.append(("campaign again", call("Campaign", again, e.CampaignResponse)))
    lines.append(("observe the new value", observer.take()))
    lines.append(("proclaim", call("Proclaim", e.ProclaimRequest(leader=won.leader, value=b"c"), e.ProclaimResponse)))
    lines.append(("observe the proclaimed", observer.take()))
    wrong = e.LeaderKey(name=b"e", key=won.leader.key, rev=won.leader.rev + 1, lease=601)
    for name in ("Proclaim", "Resign"):
        request = getattr(e, name + "Request")
        response = getattr(e, name + "Response")
        lines.append((f"{name} nobody", call(name, request(), response)))
        lines.append((f"{name} without a key", call(name, request(leader=e.LeaderKey(lease=601)), response)))
        lines.append((f"{name} at another revision", call(name, request(leader=wrong), response)))
    method = client.channel.unary_unary(
        ELECTION + "Campaign", lambda data: data.SerializeToString(), e.CampaignResponse.FromString
    )
    gone = method.future(e.CampaignRequest(name=b"e", lease=602, value=b"x"), timeout=0.5)
    lines.append(("campaign times out", gone.exception() is None))
    wait_until_deleted(client, b"e/25a")
    waiting = method.future(e.CampaignRequest(name=b"e", lease=602, value=b"d"), timeout=60)
    lines.append(("observe nothing", observer.take(0)))
    lines.append(("resign", call("Resign", e.ResignRequest(leader=won.leader), e.ResignResponse)))
    lines.append(("campaign after waiting", waiting.result().leader.key))
    lines.append(("observe the successor", observer.take()))
    lines.append(
        ("campaign with no such lease", call("Campaign", e.CampaignRequest(name=b"e", lease=9), e.CampaignResponse))
    )
    observer.cancel()
    return lines


# The expected differences from etcd 3.5.1, by request name, with their reasons.
_HASH_REVISION = "hash_revision is new in 3.6"
_STREAM_TEXT = "grpc-go has a colon in this text since the version that 3.6 uses"
_METHOD_NAME = "grpc-go answers Unimplemented since its pull request 4464, which 3.5.1 does not have"
_PROGRESS = "since 3.5.13 a progress response is sent only if the stream has watchers and all are synced"
DIFFERENCES: dict[str, str] = {
    "kv: range sort order": "3.6 refuses unknown sort options",
    "kv: range with an empty end": "3.7 reads one key, not all keys from it onward",
    "txn: txn none to ignore": "3.7 looks for the lease first",
    "compaction: hash": _HASH_REVISION,
    "compaction: hash above": _HASH_REVISION,
    "compaction: hash at -1": _HASH_REVISION,
    "leases: keep malformed": _STREAM_TEXT,
    "watches: watch: malformed": _STREAM_TEXT,
    "watches: watch: progress without watchers": _PROGRESS,
    "watches: watch: progress with one in the future": _PROGRESS,
    "watches: watch: progress beside a compacted one": _PROGRESS,
    "watches: watch: create at a negative revision": "3.6.6 and 3.5.24 refuse it at once",
    "cluster: update the learner": "3.5.1 turns the learner into a voter",
    "maintenance: status": "storageVersion, dbSizeQuota and downgradeInfo are new in 3.6",
    "maintenance: hash kv": "hash_revision; and 3.6 answers with the stored hash of a compaction at that revision",
    "maintenance: downgrade cancel": "3.6 only logs that no downgrade is in progress",
    "auth_and_health: unknown /nope": _METHOD_NAME,
    "auth_and_health: unknown nope": _METHOD_NAME,
}

_PARSER = "the protobuf library of 3.7 has one text for everything, and takes a wrong wire type for an unknown field"
DIFFERENCES_3_7: dict[str, str] = {
    **{f"kv: raw put {raw}": _PARSER for raw in ("ff", "0801", "0f", "00", "0c", "1201760a01726177")},
    "leases: keep malformed": _PARSER,
    "watches: watch: malformed": _PARSER,
    "maintenance: hash kv": "for revision 0 upstream returns the stored hash of a compaction at 0",
}

SCENARIOS: list[Callable[[Client], Lines]] = [
    kv, txn, compaction, leases, watches, cluster, maintenance, auth_and_health, locks, elections,
]  # fmt: skip


def run_scenarios(kind: str) -> dict[str, Lines]:
    with running(kind) as member:
        client = Client(member.endpoint)
        try:
            client.own_id = client.call(MAINTENANCE + "Status", b"", pb.StatusResponse).header.member_id
            return {scenario.__name__: scenario(client) for scenario in SCENARIOS}
        finally:
            client.close()


@pytest.fixture(scope="module")
def transcripts() -> dict[str, Future[dict[str, Lines]]]:
    """Run the scenarios on every kind of server in parallel, and return each server's responses."""
    with ThreadPoolExecutor(3) as pool:
        return {kind: pool.submit(run_scenarios, kind) for kind in ("3.5", "3.7", "quorate")}


@pytest.mark.parametrize(
    ("version", "differences"), [("3.5", DIFFERENCES), ("3.7", DIFFERENCES_3_7)], ids=["3.5", "3.7"]
)
@pytest.mark.parametrize("scenario", [scenario.__name__ for scenario in SCENARIOS])
def test_rpc_responses_match_upstream_except_for_listed_differences(transcripts, scenario, version, differences):
    upstream, quorate = (transcripts[kind].result()[scenario] for kind in (version, "quorate"))
    assert [name for name, _ in upstream] == [name for name, _ in quorate]
    wrong = {}
    for (name, expected), (_, actual) in zip(upstream, quorate, strict=True):
        if (expected == actual) == (f"{scenario}: {name}" in differences):
            wrong[name] = {"etcd": expected, "quorate": actual}
    assert wrong == {}
