"""A watch that resumes after reconnects, for the commands watch, lock, elect and make-mirror."""

import sys
import time

from quorate import errors
from quorate.cli.etcdctl.session import CallError, Session
from quorate.cli.shared.formats import public_text
from quorate.client.direct import DirectCall
from quorate.client.methods import WATCH
from quorate.client.policy import LOGINS_MAX, backoff_s, is_denial, stale_reason
from quorate.proto import rpc_pb2 as pb
from quorate.wire.headers import Field

REQUIRE_LEADER: list[Field] = [(b"hasleader", b"true")]
FATAL = (errors.PERMISSION_DENIED, errors.UNAUTHENTICATED, errors.INVALID_ARGUMENT, errors.UNIMPLEMENTED)


class Watch:
    """One watch. `take` returns the server's responses, and resumes at the next revision if the stream breaks."""

    def __init__(self, session: Session, request: pb.WatchCreateRequest, quiet: bool = False) -> None:
        """Unless `quiet` is set, a lost connection is reported on a terminal."""
        self._quiet = quiet
        self._session = session
        self._request = request
        self._next_revision = request.start_revision
        self._call: DirectCall | None = None
        self.ended = False
        self.streams = 0  # how many were opened
        self._lost = False
        self._refusals = 0  # consecutive rejections because of a stale token

    def take(self, until_s: float | None = None) -> pb.WatchResponse | None:
        """Return the next response other than "created", or None at `until_s`. Raises CallError."""
        while not self.ended:
            call = self._call if self._call is not None else self._open()
            while not call.messages and not call.ended:
                if until_s is not None and time.monotonic() >= until_s:
                    return None
                call.conn.pump(until_s)
            if call.messages:
                response = WATCH.decode(call.messages.popleft())
                if self._note(response):
                    return response
            else:
                self._broken(call)
        return None

    def ready(self) -> bool:
        """Tell whether a response, or the end of the stream, is waiting to be read."""
        return self._call is not None and bool(self._call.messages or self._call.ended)

    def progress(self) -> None:
        """Request a progress notification."""
        if self._call is not None:
            self._call.send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    def start(self) -> None:
        if self._call is None:
            self._open()

    def close(self) -> None:
        self.ended = True
        if self._call is not None:
            self._call.call.cancel()

    def _open(self) -> DirectCall:
        self._call = self._session.open(WATCH, REQUIRE_LEADER)
        self.streams += 1
        self._request.start_revision = self._next_revision
        self._call.send(pb.WatchRequest(create_request=self._request))
        return self._call

    def _broken(self, call: DirectCall) -> None:
        self._call = None
        if call.error is not None and call.error.code in FATAL and not self._needs_token(call.error.text):
            raise CallError(call.error)
        if sys.stderr.isatty() and not self._lost and not self._quiet:
            sys.stderr.write(f"connection lost; the watch will resume from revision {self._next_revision}\n")
            sys.stderr.flush()
        self._lost = True
        self._session.lost(call)
        time.sleep(backoff_s(2))

    def _needs_token(self, reason: str) -> bool:
        self._refusals += 1
        return stale_reason(reason) and self._refusals <= LOGINS_MAX

    def _note(self, response: pb.WatchResponse) -> bool:
        if response.canceled:
            if self._call is not None and self._needs_token(response.cancel_reason):
                self._call.call.cancel()
                self._call = None
                self._session.forget_token()
                return False
            self.ended = True
            return True
        self._lost = False
        self._refusals = 0
        if response.created:
            if self._next_revision == 0:
                self._next_revision = response.header.revision + 1
            return False
        if response.events:
            self._next_revision = response.events[-1].kv.mod_revision + 1
        elif response.watch_id >= 0:
            self._next_revision = max(self._next_revision, response.header.revision + 1)
        return True


def cancel_text(response: pb.WatchResponse) -> str:
    """Return the reason why the server canceled a watch."""
    if response.compact_revision and not is_denial(response.cancel_reason):
        return errors.COMPACTED.text
    return response.cancel_reason or public_text(errors.FUTURE_REV)
