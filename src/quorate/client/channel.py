"""All of a client's calls: one connection at a time, moved to the next endpoint when it fails, and safe repetition.

    unary(method, request)   -> answer, or EtcdError; repeats by the rules of `policy`
    stream(method)           -> an open Stream; whoever uses it opens another one when it breaks

A connection is chosen when it is first needed and kept while it works. The endpoints are tried in turn, starting behind
the one that failed; a silent one has company after a moment, and the first greeting wins. An endpoint that answers none
of our calls in time is left, too: its process may hang while its connections stand. So is one that answers only what it
can without the others, when a call that needs them fails. Streams that last, say watches, leave half of a connection's
places to calls: when there are more, all that is new goes to a new connection.

Tokens: the first call of a client with a user logs in; a call refused for its token logs in again, once, and is
repeated, because the server has done nothing for it. Real etcd does not refuse the token of a cluster that has been
restored from a backup since, but keeps the call waiting: so streams on a new connection have a new token, and so has
what comes after a call that was never answered there. All who wait for a token wait for one login.

Two kinds of tasks live here besides the calls: services run until the client is closed, errands clean up behind a call
that was given up, and `close` gives them a moment.
"""

from __future__ import annotations

import asyncio
import random
import ssl
import time
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, TypeVar

from quorate import errors
from quorate.client import methods
from quorate.client.errors import ClosedError, EtcdError, Unprocessed, deadline_error, public
from quorate.client.link import STAGGER_S, Link, Stream, connect, one_answer, race
from quorate.client.method import Message, Method
from quorate.client.policy import (
    GRACE_S,
    LOGINS_MAX,
    backoff_s,
    client_limits,
    from_learner,
    gave_up,
    may_retry,
    stale_credentials,
    stale_reason,
    users_changed,
)
from quorate.client.target import Target, TlsOptions, parse_targets, split_endpoints
from quorate.errors import RpcError
from quorate.proto import rpc_pb2 as pb
from quorate.sched.limits import Limits
from quorate.wire.headers import Field

Answer = TypeVar("Answer")

GIVES_UP = (errors.UNAVAILABLE, errors.DEADLINE_EXCEEDED)
NO_FIELDS: list[Field] = []
REQUIRE_LEADER: list[Field] = [(b"hasleader", b"true")]
PING_SOON_NS = 5_000_000_000  # as often as servers permit
PING_LIMIT_NS = 3_000_000_000
OFF_S = 1.0  # how long authentication counts as off: without a token, we would then be whom our certificate names


class Channel:
    """The connections of one client."""

    def __init__(
        self,
        endpoints: str | Sequence[str],
        tls: TlsOptions | None,
        user: str,
        password: str,
        timeout_s: float,
        connect_timeout_s: float,
        limits: Limits,
        token: str = "",
    ) -> None:
        self.targets = parse_targets(split_endpoints(endpoints), tls is not None)
        if not self.targets:
            raise ValueError("etcdclient: no available endpoints")
        if tls is not None:
            tls.context()  # files that cannot be used are said at once
        self.timeout_s = timeout_s
        self._tls = tls
        self._user = user
        self._password = password
        self._token: bytes | None = token.encode() or None  # b"": authentication is off
        self._login_s = 0.0
        self._connect_timeout_s = connect_timeout_s
        self._limits = limits
        self._last_limits = client_limits(
            min(limits.keepalive_ns, PING_SOON_NS), min(limits.keepalive_timeout_ns, PING_LIMIT_NS)
        )
        self._at = random.randrange(len(self.targets))
        self._trouble: OSError | None = None
        self.closing = False  # nothing new is to begin that needs an end
        self._closed = False
        self._loop: asyncio.AbstractEventLoop | None = None
        self._begin()

    def _begin(self) -> None:
        """Know nothing of any connection or task."""
        self._link: Link | None = None
        self._token_from: Link | None = None
        self._links: set[Link] = set()
        self._dialling: asyncio.Task[EtcdError | None] | None = None
        self._wanted = 0  # how many calls wait for a connection
        self._services: set[asyncio.Task[Any]] = set()
        self._errands: set[asyncio.Task[Any]] = set()
        self.leaving: set[Callable[[], Coroutine[Any, Any, None]]] = set()
        """What is to be given back when the client is closed: leases of `with` blocks, places in queues."""
        self._login: asyncio.Task[EtcdError | Unprocessed | None] | None = None

    def _enter(self) -> None:
        """Belong to the running loop; what an earlier asyncio.run has left is of no use."""
        loop = asyncio.get_running_loop()
        if loop is self._loop:
            return
        if self._loop is not None:
            if self._loop.is_running():
                raise RuntimeError("a Client belongs to one event loop; use another one here, or a BlockingClient")
            for link in self._links:
                link.abandon()
            self._begin()
        self._loop = loop

    # Tasks

    def service(self, work: Coroutine[Any, Any, Answer]) -> asyncio.Task[Answer]:
        """Begin something that ends with the client at the latest."""
        return _begin_task(work, self._services)

    def errand(self, work: Coroutine[Any, Any, Answer]) -> asyncio.Task[Answer]:
        """Begin something that `close` will wait for, for a moment. Its errors are of no interest."""
        task = _begin_task(work, self._errands)
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        return task

    # Connections

    @property
    def endpoint(self) -> str:
        """The endpoint that is in use or will be tried next."""
        return self.targets[self._at].name

    def set_endpoints(self, endpoints: Sequence[str]) -> None:
        """Use these endpoints from now on; the present connection stays while it works."""
        targets = parse_targets(endpoints, self._tls is not None)
        if not targets:
            raise ValueError("etcdclient: no available endpoints")
        self.targets = targets
        self._at %= len(targets)

    @property
    def has_credentials(self) -> bool:
        """Whether a password or a token goes with calls."""
        return bool(self._user or self._token)

    def leave(self, link: Link) -> None:
        """Take another endpoint for what comes next; calls that are open on the link go on.

        Other connections to the same endpoint that are silent, too, are left with it.
        """
        silent_s = asyncio.get_running_loop().time() - STAGGER_S
        for each in {link, *self._links}:
            if each is link or (each.target == link.target and each.heard_s < silent_s):
                each.http.limits = self._last_limits  # it closes soon if nobody is there
                if each is self._link:
                    self._link = None
                    self._at = (self._at + 1) % len(self.targets)
                    each.http.retire()

    async def _connect(self, target: Target) -> Link:
        try:
            async with asyncio.timeout(self._connect_timeout_s):
                link = await connect(target, self._tls, self._limits)
        except TimeoutError:
            raise OSError("i/o timeout") from None
        self._links.add(link)
        link.http.went_away = partial(self._went_away, self._limits.keepalive_ns)
        link.gone.add_done_callback(lambda _: self._links.discard(link))
        return link

    def _went_away(self, keepalive_ns: int, _: int, reason: bytes) -> None:
        """Ping half as often as at `keepalive_ns` from now on where that was too often for a server."""
        if reason == b"too_many_pings":
            for limits in (self._limits, self._last_limits):
                limits.keepalive_ns = max(limits.keepalive_ns, 2 * keepalive_ns)

    def present(self, lasts: bool = False) -> Link | None:
        """Return the connection that is in use, if it works, and has room for a stream when that is to last."""
        link = self._link
        return link if link is not None and link.usable and not (lasts and link.near_stream_limit) else None

    async def link(self, lasts: bool = False) -> Link:
        """Return a usable connection, trying endpoint after endpoint for as long as it takes.

        A stream that `lasts` gets a new one where others have half of the places, and so does what comes after it.
        Raises EtcdError when the client is closed, or when no endpoint has a certificate that we trust.
        """
        self._enter()
        while True:
            link = self.present(lasts)
            if link is not None:
                return link
            if self._closed:
                raise ClosedError
            if self._dialling is None or self._dialling.done():
                self._dialling = self.service(self._dial())
            dialling = self._dialling
            # The attempt goes on when this call is given up: the next one finds what has come of it.
            self._wanted += 1
            try:
                await asyncio.wait({dialling})
            finally:
                self._wanted -= 1
            error = None if dialling.cancelled() else dialling.result()
            if error is not None:
                raise error

    async def _dial(self) -> EtcdError | None:
        """Connect to an endpoint for those who wait. Return an error that time will not mend."""
        if self._link is not None and not self._link.usable:
            self._link = None
            self._at = (self._at + 1) % len(self.targets)
        attempt = 0
        while self._wanted:
            targets = self.targets[self._at :] + self.targets[: self._at]
            link, failures = await race([partial(self._connect, target) for target in targets])
            if link is not None:
                self._trouble = None
                if self._link is not None:
                    if self._link is self._token_from and self._link.usable:
                        self._token_from = link  # the cluster is the same, and many streams need no more logins
                    self._link.http.retire()  # its streams go on there
                self._link = link
                self._at = self.targets.index(link.target) if link.target in self.targets else 0
                return None
            self._trouble = failures[-1]
            if all(isinstance(failure, ssl.SSLCertVerificationError) for failure in failures):
                return EtcdError(errors.UNAVAILABLE, f"authentication handshake failed: {self._trouble}")
            await _pause(attempt)
            attempt += 1
        return None

    # Calls

    async def unary(
        self, method: Method[Answer], request: Message, timeout_s: float | None = None, endpoint: str | None = None
    ) -> Answer:
        """Make one call and return its answer; raises EtcdError. `endpoint` asks that member alone, on its own link."""
        loop = asyncio.get_running_loop()
        sent_s = loop.time()
        until_s = sent_s + (self.timeout_s if timeout_s is None else timeout_s)
        self._enter()
        data = request.SerializeToString()
        alone: bool = method.read and getattr(request, "serializable", True)  # a member without the others may answer
        attempt = logins = 0
        own: Link | None = None
        try:
            while True:
                link: Link | None = None
                headers: list[Field] = []
                try:
                    try:
                        async with asyncio.timeout_at(until_s):
                            if own is not None:
                                own.close()
                            if endpoint is None:
                                link = await self.link()
                            else:
                                link = own = await self._reach(endpoint)
                            headers = await self._headers(link)
                    except TimeoutError:
                        if link is not None:
                            self.leave(link)  # it did not even answer the login
                        # What was sent before has done nothing, or is a read: else it would not be sent again.
                        raise self.unreachable() from None
                    sent_s = loop.time()
                    left_s = max(until_s - sent_s, 0.001)
                    answer = await one_answer(link, method.path, headers, data, left_s, method.pieces)
                    if not alone:
                        link.answered_s[False] = loop.time()
                    return method.decode(answer)
                except Unprocessed as refused:
                    error, again = refused.error, True
                except RpcError as failed:
                    error, again = failed, may_retry(failed, method.read) or gave_up(failed, until_s - loop.time())
                    again = again or (link is not None and self.strayed(failed, link))
                if self.stale(error) and logins < LOGINS_MAX:
                    logins += 1
                    self.forget_token(headers)
                elif endpoint is None and (again or (not self._user and users_changed(error))):
                    if link is not None and again:
                        self.leave(link)
                    attempt += 1
                    if attempt > 1:
                        await _pause(attempt - 2)
                else:
                    if link is not None and error.code in GIVES_UP and link.answered_s[alone] < sent_s:
                        self._unanswered(error, link, headers)
                    raise public(error, not method.read)
                if loop.time() >= until_s:
                    raise public(error, False)
        finally:
            if own is not None:
                own.close()

    def _unanswered(self, error: RpcError, link: Link, headers: list[Field]) -> None:
        """Leave a link that has answered nothing since a call was sent, perhaps because of the token."""
        self.leave(link)
        if self._user and error.code == errors.DEADLINE_EXCEEDED and link is not self._token_from:
            self.forget_token(headers)

    def unreachable(self) -> EtcdError:
        """Return the error of a call for which no member was found in time."""
        return deadline_error(self._trouble)

    async def _reach(self, endpoint: str) -> Link:
        target = parse_targets([endpoint], self._tls is not None)[0]
        attempt = 0
        while True:
            try:
                return await self._connect(target)
            except OSError as error:
                self._trouble = error
                await _pause(attempt)
                attempt += 1

    async def stream(self, method: Method[Answer], fields: list[Field] = NO_FIELDS) -> tuple[Link, Stream]:
        """Open a stream on the present connection, or on a new one, for as long as it takes."""
        attempt = 0
        while True:
            link = await self.link(True)
            try:
                headers = await self._headers(link, True)
            except Unprocessed:
                self.leave(link)
                await _pause(attempt)
                attempt += 1
            else:
                if not link.near_stream_limit:  # by others who have waited for the same login
                    return link, Stream(link, method.path, headers + fields)

    def strayed(self, error: RpcError, link: Link) -> bool:
        """Tell whether a learner has refused what another endpoint may take."""
        return from_learner(error) and self.targets != [link.target]

    # Credentials

    def stale(self, error: RpcError) -> bool:
        """Tell whether a new login may help: the server has then done nothing for the call."""
        return bool(self._user) and stale_credentials(error)

    def refused(self, reason: str, link: Link, stream: Stream | None) -> bool:
        """Tell the same of a watch that the server has canceled.

        Whoever has no token is simply not permitted; 3.5.1 says so, too, when it has forgotten a token.
        """
        if not self._user or stream is None:
            return False
        token = _token_fields(self._token)
        is_known = bool(token) and stream.headers[:1] == token and link is self._token_from
        return stale_reason(reason) or (not is_known and "permission denied" in reason)

    def forget_token(self, headers: list[Field]) -> None:
        """Log in again before the next call, unless another call has done so since `headers` were made."""
        if _token_fields(self._token) == headers[: len(_token_fields(self._token))]:
            self._token = None

    async def _headers(self, link: Link, lasts: bool = False) -> list[Field]:
        """Return the metadata of a call; logs in for it, which goes on when the call is given up.

        Raises EtcdError, and Unprocessed when nobody can check the password now.
        """
        if self._user and self._needs_login(link, lasts):
            if self._login is None or self._login.done():
                self._login = self.service(self._log_in(link))
            login = self._login
            await asyncio.wait({login})
            error = ClosedError() if login.cancelled() else login.result()
            if error is not None:
                raise error
        return _token_fields(self._token)

    def _needs_login(self, link: Link, lasts: bool) -> bool:
        if not self._token:
            return self._token is None or time.monotonic() > self._login_s + OFF_S
        return lasts and link is not self._token_from

    async def _log_in(self, link: Link) -> EtcdError | Unprocessed | None:
        """Get a token; return why there is none."""
        request = pb.AuthenticateRequest(name=self._user, password=self._password).SerializeToString()
        token = b""
        try:
            answer = await one_answer(link, methods.AUTHENTICATE.path, REQUIRE_LEADER, request, self.timeout_s)
            token = methods.AUTHENTICATE.decode(answer).token.encode()
        except Unprocessed as refused:
            return refused
        except RpcError as error:
            if error.code in GIVES_UP or self.strayed(error, link):
                return Unprocessed(error)
            if error.text != errors.AUTH_NOT_ENABLED.text:
                return public(error, False)
        self._token, self._token_from, self._login_s = token, link, time.monotonic()
        return None

    async def close(self) -> None:
        """Close all connections; open calls end with Unavailable, and what waits with ClosedError."""
        self._enter()
        self.closing = True
        for leave in list(self.leaving):
            self.errand(leave())
        # A server that could be reached gets as long as for any call.
        until_s = asyncio.get_running_loop().time() + (self.timeout_s if self._trouble is None else GRACE_S)
        while self._errands and (left_s := until_s - asyncio.get_running_loop().time()) > 0:
            await asyncio.wait(self._errands, timeout=left_s)
        self._closed = True
        self._link = None
        tasks = (self._services | self._errands) - {asyncio.current_task()}
        links = list(self._links)
        for task in tasks:
            task.cancel()
        for link in links:
            link.close()
        try:
            if tasks or links:
                await asyncio.wait({*tasks, *[link.gone for link in links]}, timeout=GRACE_S)
        finally:
            for link in links:
                link.abort()
        await asyncio.sleep(0)


def _begin_task(work: Coroutine[Any, Any, Answer], known: set[asyncio.Task[Any]]) -> asyncio.Task[Answer]:
    task = asyncio.get_running_loop().create_task(work)
    known.add(task)
    task.add_done_callback(known.discard)
    return task


def _token_fields(token: bytes | None) -> list[Field]:
    return [(b"token", token)] if token else []


async def _pause(attempt: int) -> None:
    await asyncio.sleep(backoff_s(attempt) * random.uniform(0.8, 1.2))
