"""etcdserverpb.Cluster: lists and changes the members.

Contract: URLs are validated here. The server checks the quorum rules and makes the configuration change. Response
headers have no revision, and members are sorted by ID.

As in etcd, MemberAdd validates its URLs before it authenticates the caller. Validation takes time, so a request larger
than MEMBER_REQUEST_BYTES is refused as having bad URLs without being examined.

Upstream etcd validates the URLs of MemberAdd only. If MemberUpdate has an invalid URL, every other upstream member
crashes when it applies the change, and again after each restart. Quorate refuses such an update with MemberAdd's error.

Source: etcd's server/etcdserver/api/v3rpc/member.go.
"""

from quorate import errors
from quorate.api.audit import audited, record_member_call
from quorate.api.check import Guard, add_unary, answer
from quorate.auth.access import token_of
from quorate.auth.needs import CHECKS_ROOT, CHECKS_USER, NEEDS_ROOT, NEEDS_USER
from quorate.base.urls import check_replicated
from quorate.errors import RpcError
from quorate.interfaces import Callback
from quorate.membership.member import Member, parse_urls
from quorate.proto import rpc_pb2 as pb
from quorate.sched.limit_actions import REFUSED
from quorate.sched.limit_table import MEMBER_REQUEST
from quorate.sched.limits import MEMBER_REQUEST_BYTES
from quorate.server.core import Server
from quorate.wire.rpc import Router, ServerCall


def _message(member: Member) -> pb.Member:
    return pb.Member(
        ID=member.id,
        name=member.name,
        peerURLs=member.peer_urls,
        clientURLs=member.client_urls,
        isLearner=member.is_learner,
    )


class ClusterService:
    """The Cluster service over a server."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def register(self, router: Router, guard: Guard) -> None:
        prefix = "/etcdserverpb.Cluster/"
        add_unary(router, guard, prefix + "MemberAdd", pb.MemberAddRequest, self.add, need=CHECKS_ROOT)
        add_unary(router, guard, prefix + "MemberRemove", pb.MemberRemoveRequest, self.remove, need=NEEDS_ROOT)
        add_unary(router, guard, prefix + "MemberUpdate", pb.MemberUpdateRequest, self.update, need=NEEDS_ROOT)
        add_unary(router, guard, prefix + "MemberList", pb.MemberListRequest, self.member_list, need=CHECKS_USER)
        add_unary(router, guard, prefix + "MemberPromote", pb.MemberPromoteRequest, self.promote, need=NEEDS_ROOT)

    def _checked_urls(self, call: ServerCall, request: pb.MemberAddRequest | pb.MemberUpdateRequest) -> list[str]:
        """Return the URLs as `parse_urls` does; ValueError when they are not acceptable."""
        if request.ByteSize() > MEMBER_REQUEST_BYTES:
            self._server.budgets.actions.note(MEMBER_REQUEST, REFUSED, call.peer())
            raise ValueError("too many or too long URLs")
        for url in request.peerURLs:
            check_replicated(url)
        return parse_urls(list(request.peerURLs))

    def add(self, call: ServerCall, request: pb.MemberAddRequest) -> None:
        try:
            urls = self._checked_urls(call, request)
        except ValueError:
            call.fail(errors.MEMBER_BAD_URLS)
            return
        refused = self._server.authorizer.call_error(NEEDS_ROOT, call, request)
        if refused is not None:
            call.fail(refused)
            return

        def then(member: Member | None, error: RpcError | None) -> None:
            record_member_call(self._server, call, 0 if member is None else member.id, urls, error)
            if error is not None or member is None:
                call.fail(error or errors.MEMBER_NOT_FOUND)
                return
            # `member` echoes the request, and `members` shows the resulting state.
            new = pb.Member(ID=member.id, peerURLs=urls, isLearner=request.isLearner)
            response = pb.MemberAddResponse(member=new, members=self._members())
            call.complete(self._server.header(0) + response.SerializeToString())

        auto_promote = call.metadata(b"quorate-promote") == b"auto"
        self._server.members.add(urls, request.isLearner, call.guarded(then), auto_promote)

    def remove(self, call: ServerCall, request: pb.MemberRemoveRequest) -> None:
        self._server.members.remove(request.ID, self._after_change(call, request.ID, [], is_removal=True))

    def update(self, call: ServerCall, request: pb.MemberUpdateRequest) -> None:
        try:
            self._checked_urls(call, request)
        except ValueError:
            call.fail(errors.MEMBER_BAD_URLS)
            return
        urls = list(request.peerURLs)
        self._server.members.update(request.ID, urls, self._after_change(call, request.ID, urls))

    def promote(self, call: ServerCall, request: pb.MemberPromoteRequest) -> None:
        then = self._after_change(call, request.ID, [])
        self._server.members.promote(request.ID, then, token_of(call) or b"", call.is_canceled)

    def member_list(self, call: ServerCall, request: pb.MemberListRequest) -> None:
        def listed() -> bytes:
            refused = self._server.authorizer.call_error(NEEDS_USER, call)
            if refused is not None:
                raise refused
            return self._list()

        then = answer(call, listed)
        if request.linearizable:
            self._server.reads.linearizable(then)
        else:
            then(None)

    def _after_change(self, call: ServerCall, member_id: int, urls: list[str], is_removal: bool = False) -> Callback:
        """Return the callback of a change. It audits the call, tells autopilot of a removal, and then responds."""
        respond = answer(call, self._list)
        if is_removal:
            respond = self._server.autopilot.after_removal(member_id, respond)
        return audited(self._server, call, member_id, urls, respond)

    def _list(self) -> bytes:
        """Return the response to Remove, Update, List and Promote."""
        return self._server.header(0) + pb.MemberListResponse(members=self._members()).SerializeToString()

    def _members(self) -> list[pb.Member]:
        return [_message(member) for member in self._server.cluster.member_list()]
