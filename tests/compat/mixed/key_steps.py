"""The steps of the walk that read and write keys and leases, and compact the history."""

from quorate.proto import rpc_pb2 as pb
from tests.compat.differential.requests import INT64_MAX, INT64_MIN
from tests.compat.mixed.auth_steps import USERS, any_caller
from tests.compat.mixed.requests import AREAS, LARGE_LEASE, LEASES, Requests, area_end, packed, put_op
from tests.compat.mixed.session import ROOT, Session
from tests.compat.mixed.state import ALL_KEYS, compare_state

LONG_TTL = 100_000
SHORT_LEASE = 55  # never has keys, so that its expiry changes no revision


def _draw(session: Session) -> tuple[str, Requests]:
    """Choose a caller, and a generator for the area that this caller may use."""
    user = any_caller(session)
    area = AREAS[USERS.index(user)] if user in USERS else session.rng.choice(AREAS)
    return user, Requests(session.rng, area, session.revision)


def put(session: Session) -> None:
    user, requests = _draw(session)
    request = requests.put()
    if session.write("KV/Put", request, user):
        session.reached["puts with ignore_value"] += request.ignore_value
        session.reached["puts with ignore_lease"] += request.ignore_lease


def delete(session: Session) -> None:
    user, requests = _draw(session)
    session.write("KV/DeleteRange", requests.delete(), user)


def txn(session: Session) -> None:
    user, requests = _draw(session)
    request = requests.guarded_write() if requests.chance(0.2) else requests.txn()
    if all(op.HasField("request_range") for op in (*request.success, *request.failure)):
        session.read("KV/Txn", request, user)
    elif response := session.write("KV/Txn", request, user):
        session.reached["nested transactions"] += any(op.HasField("response_txn") for op in response.responses)
        session.reached["range compares"] += any(compare.range_end for compare in request.compare)


def read(session: Session) -> None:
    user, requests = _draw(session)
    if requests.chance(0.75):
        session.read("KV/Range", requests.range(), user)
    else:
        session.read("KV/Txn", requests.txn(read_only=True), user)


def txn_at_limit(session: Session) -> None:
    user, requests = _draw(session)
    if session.write("KV/Txn", requests.txn_at_limit(excess=int(requests.chance(0.25))), user):
        session.reached["transactions at --max-txn-ops"] += 1


def fill_lease(session: Session) -> None:
    """Attach hundreds of keys to a lease. Root does so, because upstream takes quadratic time for another user."""
    _, requests = _draw(session)
    lease = requests.lease()
    session.write("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=LONG_TTL))
    ops = requests.puts(session.rng.choice([99, 100, 101, 250, 600]), lease)
    session.write("KV/Txn", pb.TxnRequest(success=packed(ops)))


def fill_and_empty(session: Session) -> None:
    """Write more keys in one revision than Quorate applies in one chunk. Then, mostly, delete them in one revision."""
    _, requests = _draw(session)
    rng, lease, area = session.rng, LARGE_LEASE, requests.area
    session.write("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=LONG_TTL))
    if not session.write("KV/Txn", pb.TxnRequest(success=packed(requests.puts(rng.randrange(2001, 2600), lease)))):
        return
    session.reached["transactions above 2,000 puts"] += 1
    compare_state(session)
    if requests.chance(0.3):
        return
    if session.reached["revocations above 2,000 keys"] < session.reached["deletions above 2,000 keys"]:
        if session.write("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease)):
            session.reached["revocations above 2,000 keys"] += 1
    else:
        deletion = pb.DeleteRangeRequest(key=area, range_end=area_end(area), prev_kv=requests.chance(0.5))
        if response := session.write("KV/DeleteRange", deletion):
            session.reached["deletions above 2,000 keys"] += response.deleted > 2000


def replace_keys(session: Session) -> None:
    """Delete all keys from one onward, and put some of them again in the same transaction."""
    rng = session.rng
    everything = session.reached["replacements of all keys"] <= session.reached["replacements of the last keys"]
    if everything:
        compact(session)  # HashKV then depends on whether a compaction at the next revision would keep any key
    span = ALL_KEYS if everything else {"key": rng.choice(AREAS[1:]), "range_end": b"\0"}
    kvs = session.agreed("KV/Range", pb.RangeRequest(**span, limit=rng.choice([1, 50, 1200]))).kvs
    deletion = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(**span, prev_kv=rng.random() < 0.3))
    puts = packed([put_op(kv.key, b"again", kv.lease) for kv in kvs])
    if session.write("KV/Txn", pb.TxnRequest(success=[deletion, *puts])) and kvs:
        session.reached["replacements of all keys" if everything else "replacements of the last keys"] += 1
    compare_state(session)


def lease(session: Session) -> None:
    user, requests = _draw(session)
    rng, lease_id = session.rng, requests.lease()
    pick = rng.random()
    if pick < 0.3:
        ttl = rng.choice([LONG_TTL, LONG_TTL, 1 << 32, 9_000_000_000, 9_000_000_001, INT64_MAX])
        session.write("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease_id, TTL=ttl), user)
    elif pick < 0.4:
        if session.write("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease_id), user):
            session.reached["lease revocations"] += 1
    elif pick < 0.65:
        session.read("Lease/LeaseKeepAlive", pb.LeaseKeepAliveRequest(ID=lease_id), user)
    elif pick < 0.9:
        session.read("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease_id, keys=requests.chance(0.7)), user)
    else:
        session.read("Lease/LeaseLeases", pb.LeaseLeasesRequest(), user)


def short_lease(session: Session) -> None:
    """Grant a lease with a TTL below the minimum, and revoke it, so that it cannot expire during a comparison."""
    ttl = session.rng.choice([0, -1, INT64_MIN])
    session.write("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=SHORT_LEASE, TTL=ttl))
    session.write("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=SHORT_LEASE))


def grant_leases(session: Session) -> None:
    for lease_id in LEASES:
        session.write("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=lease_id, TTL=LONG_TTL))


def compact(session: Session) -> None:
    """Compact at a recent revision, and compare the hashes that the members have computed meanwhile."""
    rng = session.rng
    revision = max(1, session.revision - rng.choice([0, 0, 1, 5, 40]))
    while _replaces_a_key(session, revision):
        revision -= 1
    request = pb.CompactionRequest(revision=revision, physical=rng.random() < 0.5)
    if session.write("KV/Compact", request):
        session.reached["compactions"] += 1
    # Upstream's HashKV can depend on how far the deletion is. A repeated physical compaction waits for its end.
    request.physical = True
    for member in session.members.running("upstream"):
        session.members.ask(member, "KV/Compact", request, session.token(ROOT))
    session.catch_up()
    session.agreed("Maintenance/HashKV", pb.HashKVRequest())


def _replaces_a_key(session: Session, revision: int) -> bool:
    """Return whether a revision deleted a key and put it again. See test_replaced_key.py for why that is avoided."""
    span = {**ALL_KEYS, "keys_only": True}
    created = session.read("KV/Range", pb.RangeRequest(**span, revision=revision, min_create_revision=revision))
    if revision <= 1 or not created or not created.kvs:
        return False
    before = session.read("KV/Range", pb.RangeRequest(**span, revision=revision - 1))
    return bool(before and {kv.key for kv in before.kvs} & {kv.key for kv in created.kvs})


def refused_compaction(session: Session) -> None:
    request = pb.CompactionRequest(revision=session.rng.choice([INT64_MAX, INT64_MIN, -1, 1 << 32]))
    session.write("KV/Compact", request, any_caller(session))
