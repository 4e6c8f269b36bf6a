"""Sends requests to a mixed cluster as one of its users, and compares the outcomes at the two kinds of member.

A read goes to one member of each kind. A write goes through one member. If it is refused, it has changed nothing, so it
is sent through the other kind too, which must refuse it with the same error.

A write that fails in an outage may be applied at any later time, even between the calls of a comparison. For each such
write, a failed comparison may therefore be repeated. Members that really differ fail the repetition too.
"""

import random
from collections import Counter, deque
from collections.abc import Callable
from typing import Any

from quorate.proto import rpc_pb2 as pb
from tests.compat.differential.runner import DifferenceError, same, short
from tests.compat.mixed.members import Members, Refusal, is_outage
from tests.support.oracle import Member

ROOT, PASSWORD = "root", "secret"
ANONYMOUS = ""  # a caller without a token
STALE = "stale"  # a caller with a token from before a change of users or roles
# These requests change who can log in. After other changes, simple tokens stay valid, but JWTs do not.
LOGIN_CHANGES = ("UserAdd", "UserDelete", "UserChangePassword", "AuthEnable", "AuthDisable")


class Session:
    """The client of a random walk. `requests` counts the walk's own requests, without copies and comparisons."""

    def __init__(self, members: Members, rng: random.Random, jwt: bool) -> None:
        self.members = members
        self.rng = rng
        self.requests = 0
        self.reached: Counter[str] = Counter()
        self.trace: deque[tuple[Member, str, str, Any, Any]] = deque(maxlen=40)
        self.revision = 1
        self._jwt = jwt
        self._status: pb.AuthStatusResponse | None = None  # None after a request that may have changed it
        self._tokens: dict[str, str] = {}
        self._stale_token = ""
        self._behind = False  # whether a member may not have applied the last write yet
        self._repetitions = 0

    def last_requests(self) -> str:
        return "\n".join(
            f"{member.name} ({member.kind}) {user or '-'} {method} {short(request, 400)} -> {short(outcome, 160)}"
            for member, user, method, request, outcome in self.trace
        )

    # -- Requests of the walk

    def write(self, method: str, request: Any, user: str = ROOT, through: Member | None = None) -> Any:
        """Send a write through a random member. Returns the response, or None if it has failed.

        If `through` names the member, a refusal is not compared, because the other kind may accept the request.
        """
        self.requests += 1
        member = through or self.rng.choice(self.members.running())
        token = self.token(user)
        outcome = self._propose(member, method, request, user, token)
        others = [other for other in self.members.running() if other.kind != member.kind]
        if isinstance(outcome, Refusal) and not is_outage(outcome) and others and not through:
            self.reached["refused writes"] += 1
            second = self._propose(others[0], method, request, user, token)
            if not is_outage(second):
                try:
                    _require_same(method, request, {member: outcome, others[0]: second})
                except DifferenceError as error:
                    self._excuse(error)
        if isinstance(outcome, Refusal):
            return None
        self.reached[f"writes through {member.kind}"] += 1
        if token and user not in (ROOT, STALE):
            self.reached["writes by ordinary users"] += 1
        return outcome

    def read(self, method: str, request: Any, user: str = ROOT) -> Any:
        """Send a read to one member of each kind. Returns the common response, or None if both refuse."""
        self.requests += 1
        pair = [self.rng.choice(self.members.running(kind)) for kind in ("upstream", "quorate")]

        def compare() -> Any:
            token = self.token(user)
            if not _is_linearizable(request):
                self.catch_up()
            outcomes = {member: self.members.ask(member, method, request, token) for member in pair}
            self.trace.extend((member, user, method, request, outcome) for member, outcome in outcomes.items())
            return _require_same(method, request, outcomes)

        outcome = self.confirmed(compare)
        self.reached["refused reads" if isinstance(outcome, Refusal) else "answered reads"] += 1
        return None if isinstance(outcome, Refusal) else outcome

    def _propose(self, member: Member, method: str, request: Any, user: str, token: str) -> Any:
        outcome = self.members.send(member, method, request, token)
        self.trace.append((member, user, method, request, outcome))
        if is_outage(outcome):
            self.reached["writes with an unknown outcome"] += 1
            self._repetitions += 2  # a lease that is granted late also expires
            self.forget_tokens()
            self.auth_status()
        elif not isinstance(outcome, Refusal):
            self._behind = True
            self.revision = max(self.revision, outcome.header.revision)
            if method.startswith("Auth/"):
                self._stale_token = self._tokens.get("u0", self._stale_token)
                self._status = None
                if self._jwt or method.endswith(LOGIN_CHANGES):
                    self._tokens.clear()
        return outcome

    def write_as_root(self, method: str, requests: list[Any]) -> None:
        """Change users or roles with several requests and one login, which root's older token allows."""
        status, token = self.auth_status(), self.token(ROOT)
        for request in requests:
            self._status, self._tokens[ROOT] = status, token
            self.write(method, request)
        self._status = None
        if self._jwt:
            self._tokens.clear()

    # -- Comparisons

    def agreed(self, method: str, request: Any, user: str = ROOT) -> Any:
        """Return the response of all members to a request that must succeed."""

        def compare() -> Any:
            token = self.token(user)
            outcomes = {member: self.members.ask(member, method, request, token) for member in self.members.running()}
            outcome = _require_same(method, request, outcomes)
            if isinstance(outcome, Refusal):
                raise DifferenceError(f"all members refuse {method} {short(request)}: {outcome}")
            return outcome

        return self.confirmed(compare)

    def confirmed[Result](self, compare: Callable[[], Result]) -> Result:
        """Run a comparison, and repeat it if a late write can explain its failure."""
        while True:
            try:
                return compare()
            except DifferenceError as error:
                self._excuse(error)

    def _excuse(self, error: DifferenceError) -> None:
        if not self._repetitions:
            raise error
        self._repetitions -= 1
        self.forget_tokens()

    def catch_up(self) -> None:
        """Wait until all members have applied the acknowledged writes."""
        if self._behind:
            self._status = None
        self.auth_status()

    def auth_status(self) -> pb.AuthStatusResponse:
        """Return whether authentication is enabled. After a change, compare the revision and auth revision first."""
        if self._status is None:
            # AuthStatus goes through the Raft log, so a member that responds has applied all earlier writes.
            self._status = self.agreed("Auth/AuthStatus", pb.AuthStatusRequest(), ANONYMOUS)
            self.revision = self._status.header.revision
            self._behind = False
        return self._status

    # -- Tokens

    def token(self, user: str) -> str:
        """Return a token that all members know, or "" if the user needs none or cannot log in."""
        if user == ANONYMOUS or not self.auth_status().enabled:
            return ""
        if user == STALE:
            return self._stale_token
        if user not in self._tokens:
            login = pb.AuthenticateRequest(name=user, password=PASSWORD)
            outcome = self.members.ask(self.rng.choice(self.members.running()), "Auth/Authenticate", login)
            if not self._jwt:  # upstream can refuse a simple token whose login it is about to apply
                self._behind = True
                self.catch_up()
            self._tokens[user] = "" if isinstance(outcome, Refusal) else outcome.token
        return self._tokens[user]

    def forget_tokens(self) -> None:
        """Log in again before the next request. A member that restarts loses its simple tokens."""
        self._tokens.clear()
        self._stale_token = ""
        self._status = None


def _is_linearizable(request: Any) -> bool:
    if isinstance(request, pb.TxnRequest):
        return any(_is_linearizable(op.request_range) for op in (*request.success, *request.failure))
    return isinstance(request, pb.RangeRequest) and not request.serializable


def _require_same(method: str, request: Any, outcomes: dict[Member, Any]) -> Any:
    """Return Quorate's outcome, or raise DifferenceError unless all outcomes are equivalent."""
    for outcome in outcomes.values():
        _normalize(outcome)
    first, *others = sorted(outcomes, key=lambda member: member.kind != "upstream")
    for other in others:
        a, b = outcomes[first], outcomes[other]
        comparable = isinstance(a, Refusal) == isinstance(b, Refusal)
        if not comparable or not same(f"/etcdserverpb.{method}", request, a, b):
            texts = [" ".join(str(outcome).split()) for outcome in (a, b)]
            equal = next((n for n, (x, y) in enumerate(zip(*texts, strict=False)) if x != y), min(map(len, texts)))
            start = max(0, equal - 200)
            raise DifferenceError(
                f"members differ in {method} {short(request, 1000)}\n"
                f"{first.name} ({first.kind}): {texts[0][start : start + 800]}\n"
                f"{other.name} ({other.kind}): {texts[1][start : start + 800]}"
            )
    return outcomes[[first, *others][-1]]


def _normalize(outcome: Any) -> None:
    """Remove what depends on the member, on the time, or on the order of a Go map."""
    if isinstance(outcome, Refusal):
        return
    outcome.header.member_id = outcome.header.raft_term = 0
    if isinstance(outcome, pb.AlarmResponse):
        outcome.alarms.sort(key=lambda alarm: (alarm.memberID, alarm.alarm))
    elif isinstance(outcome, pb.LeaseTimeToLiveResponse):
        outcome.TTL = min(outcome.TTL, 1)  # an election between two calls renews the lease
    elif isinstance(outcome, pb.AuthenticateResponse):
        outcome.token = ""
