"""quorate.Audit: searches this member's audit log. Upstream etcd has no such service.

Contract: a caller learns only about keys that it may read. A search without a key needs the root role.
"""

from functools import partial
from typing import Final

from quorate.api.check import LEARNER_ALWAYS, Guard, add_unary
from quorate.auth.needs import CHECKS_REQUEST, NEEDS_ROOT
from quorate.errors import INVALID_ARGUMENT, RpcError
from quorate.interfaces import Callback
from quorate.proto.audit_pb2 import AuditRecord, AuditSearchRequest, AuditSearchResponse
from quorate.server.audit.describe import METHODS, member_target
from quorate.server.core import Server
from quorate.wire.rpc import Router, ServerCall

_BAD_METHOD: Final = RpcError(INVALID_ARGUMENT, f"quorate: unknown method; use one of {', '.join(METHODS)}")


class AuditService:
    """The Audit service over a server."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def register(self, router: Router, guard: Guard) -> None:
        add_unary(
            router, guard, "/quorate.Audit/Search", AuditSearchRequest, self.search, LEARNER_ALWAYS, need=CHECKS_REQUEST
        )

    def search(self, call: ServerCall, request: AuditSearchRequest) -> None:
        audit = self._server.applier.audit
        refused = self._refusal(call, request)
        if refused is not None:
            call.fail(refused)
        elif request.method and request.method not in METHODS:
            call.fail(_BAD_METHOD)
        elif audit is None:
            call.complete(self._server.current_header())
        else:
            audit.run(audit.flush)
            audit.sink.search(request, call.guarded(partial(self._respond, call, request, bool(audit.rules))))

    def _refusal(self, call: ServerCall, request: AuditSearchRequest) -> RpcError | None:
        authorizer = self._server.authorizer
        if request.key:
            return authorizer.read_error(call, request.key, request.range_end)
        return authorizer.call_error(NEEDS_ROOT, call)

    def _respond(self, call: ServerCall, request: AuditSearchRequest, has_rules: bool, found: object) -> None:
        answer = self._refusal(call, request) or found  # permissions may have changed meanwhile
        if not isinstance(answer, AuditSearchResponse):
            call.resolve(answer)
            return
        for record in answer.records:
            if record.range_end and self._server.authorizer.read_error(call, record.key, record.range_end) is not None:
                _narrow(record, request.key, request.range_end)
        answer.enabled, answer.has_rules = True, has_rules or answer.has_rules
        call.complete(self._server.current_header() + answer.SerializeToString())


def _narrow(record: AuditRecord, key: bytes, end: bytes) -> None:
    """Cut a record's range to the requested one, and hide how many keys it deleted."""
    record.key = max(record.key, key)
    if not end or record.range_end == b"\0" or (end != b"\0" and end < record.range_end):
        record.range_end = end
    if record.deleted:
        record.deleted = -1


def record_member_call(server: Server, call: ServerCall, member: int, urls: list[str], error: RpcError | None) -> None:
    """Record who asked for a membership change, which its Raft entry does not say."""
    audit = server.applier.audit
    if audit is not None:
        audit.run(audit.call, call, call.path.decode().rpartition("/")[2], member_target(member, urls), error)


def audited(server: Server, call: ServerCall, member: int, urls: list[str], then: Callback) -> Callback:
    """Return a callback that calls `record_member_call` before `then`."""

    def record(error: RpcError | None) -> None:
        record_member_call(server, call, member, urls, error)
        then(error)

    return record
