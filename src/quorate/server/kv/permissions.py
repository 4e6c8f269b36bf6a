"""The permissions that each request needs while authentication is enabled.

    Range, Compare, watch    READ on the range
    Put                      WRITE on the key, and on every key of its lease; READ on the key for prev_kv
    DeleteRange              WRITE on the range; READ on it for prev_kv
    Txn                      all of these, for the compares and both branches, including nested transactions
    LeaseRevoke, keepalive   WRITE on every key of the lease, unless the user has the root role

A put with a lease needs the same permission as revoking that lease. A lease caches the result per user, because it may
have many keys and be renewed often.

Contract: deterministic, because members run these checks when they apply an entry. Each returns the first error in
etcd's order, or None.

Source: etcd's server/etcdserver/apply/apply_auth.go.
"""

from collections.abc import Collection, Iterable

from quorate.auth.ranges import RangeSet
from quorate.auth.store import AuthInfo, AuthStore
from quorate.errors import PERMISSION_DENIED_ERROR, RpcError
from quorate.lease.lessor import KeyCheck, Lease, Lessor
from quorate.proto.rpc_pb2 import DeleteRangeRequest, PutRequest, TxnRequest
from quorate.sched.thresholds import thresholds
from quorate.server.kv.key_write import KeyWrite
from quorate.server.shared.entry import TXN


class Permissions:
    """Checks whole requests against the auth store."""

    def __init__(self, auth: AuthStore, lessor: Lessor) -> None:
        self._auth = auth
        self._lessor = lessor

    def put_error(self, info: AuthInfo, request: PutRequest) -> RpcError | None:
        key = request.key
        error = self._auth.write_error(info, key, b"")
        if error is None and request.lease != 0:
            error = self.lease_error(info, request.lease)
        if error is None and request.prev_kv:
            error = self._auth.read_error(info, key, b"")
        return error

    def key_write_error(self, info: AuthInfo, write: KeyWrite) -> RpcError | None:
        error = self._auth.read_error(info, write.key, b"") if write.kind == TXN else None
        if error is None:
            error = self._auth.write_error(info, write.key, b"")
        if error is None and write.lease != 0:
            error = self.lease_error(info, write.lease)
        return error

    def delete_error(self, info: AuthInfo, request: DeleteRangeRequest) -> RpcError | None:
        error = self._auth.write_error(info, request.key, request.range_end)
        if error is None and request.prev_kv:
            error = self._auth.read_error(info, request.key, request.range_end)
        return error

    def txn_error(self, info: AuthInfo, request: TxnRequest) -> RpcError | None:
        """Check a transaction. Iterative, because entries from upstream etcd can nest too deep for recursion."""
        error = self._compares_error(info, request)
        rest = [*request.success, *request.failure]
        rest.reverse()  # the next operation last
        while rest and error is None:
            op = rest.pop()
            if op.HasField("request_put"):
                error = self.put_error(info, op.request_put)
            elif op.HasField("request_range"):
                error = self._auth.read_error(info, op.request_range.key, op.request_range.range_end)
            elif op.HasField("request_delete_range"):
                error = self.delete_error(info, op.request_delete_range)
            elif op.HasField("request_txn"):
                error = self._compares_error(info, op.request_txn)
                rest += reversed([*op.request_txn.success, *op.request_txn.failure])
        return error

    def _compares_error(self, info: AuthInfo, request: TxnRequest) -> RpcError | None:
        for compare in request.compare:
            error = self._auth.read_error(info, compare.key, compare.range_end)
            if error is not None:
                return error
        return None

    def lease_error(self, info: AuthInfo, lease_id: int) -> RpcError | None:
        """Check the permission to attach a key to a lease, renew it or revoke it. A missing lease passes."""
        lease = self._lessor.lookup(lease_id)
        if lease is None or self._auth.admin_error(info) is None:
            return None
        return self._keys_error(info, lease, True)

    def lease_keys_error(self, info: AuthInfo, leases: Iterable[Lease]) -> RpcError | None:
        if self._auth.admin_error(info) is None:
            return None
        for lease in leases:
            error = self._keys_error(info, lease, False)
            if error is not None:
                return error
        return None

    def _keys_error(self, info: AuthInfo, lease: Lease, write: bool) -> RpcError | None:
        """Check the permission to read or write all keys of a lease, using and updating the lease's cache.

        A result is cached under this member's auth revision, whose roles it was computed from. A caller's token may
        have a newer revision, at which the roles differ.
        """
        if not lease.keys:
            return None
        rights = self._auth.permitted_ranges(info, write)
        if not isinstance(rights, RangeSet):
            return rights
        keys: Collection[bytes] = lease.keys
        known = lease.checks.get((info.username, write))
        if known is not None and known.revision == self._auth.revision:
            if known.denied in lease.keys:
                return PERMISSION_DENIED_ERROR
            if not known.denied:
                keys = [key for key in lease.added[known.seen :] if key in lease.keys]
        denied = rights.find_denied(keys)
        if known is not None or len(lease.keys) >= thresholds().lease_check_keys:
            if known is None and len(lease.checks) >= thresholds().lease_checks:
                lease.forget_checks()
            lease.checks[info.username, write] = KeyCheck(self._auth.revision, len(lease.added), denied)
        return PERMISSION_DENIED_ERROR if denied else None
