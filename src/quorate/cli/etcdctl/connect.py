"""Builds a session from the flags. Source: etcd's client/v3/config.go."""

from quorate.cli.etcdctl.session import SEND_BYTES, CallError, Session
from quorate.cli.framework.flags import FlagSet
from quorate.cli.framework.program import BAD_CONNECTION, ExitError
from quorate.cli.shared.security import credentials, tls_options
from quorate.client.policy import KEEPALIVE_NS, client_limits

CONNECT_S = 20  # for one attempt, as in gRPC, when --dial-timeout sets no limit


class LoginError(ExitError):
    """The endpoints did not respond to a login, or refused it."""


def open_session(flags: FlagSet, endpoints: list[str], side: str = "") -> Session:
    """Make the session that the flags describe; with a user, log in. Raises ExitError."""
    session = new_session(flags, endpoints, side=side)
    log_in(flags, session, side)
    return session


def new_session(flags: FlagSet, endpoints: list[str], log_name: str = "etcd-client", side: str = "") -> Session:
    """Check the flags, prompt for a missing password, and make a session without connecting. Raises ExitError."""
    tls, configured = tls_options(flags, side)
    if not _token(flags, side):
        credentials(flags, side)
    endpoints = [each for each in endpoints if each]
    if not endpoints:
        raise ExitError(BAD_CONNECTION, "etcdclient: no available endpoints")
    sent, received = flags.number("max-request-bytes"), flags.number("max-recv-bytes")
    if 0 < received < sent:
        text = f"gRPC message recv limit ({received} bytes) must be greater than send limit ({sent} bytes)"
        raise ExitError(BAD_CONNECTION, text)
    dial_s = flags.seconds("dial-timeout")
    return Session(
        endpoints,
        tls,
        configured,
        dial_s if dial_s > 0 else CONNECT_S,
        client_limits(
            max(flags.number("keepalive-time"), KEEPALIVE_NS),
            flags.number("keepalive-timeout"),
            received if received > 0 else 2**31 - 1,
        ),
        sent if sent > 0 else SEND_BYTES,
        log_name,
    )


def _token(flags: FlagSet, side: str) -> str:
    return "" if side else flags.text("auth-jwt-token")


def log_in(flags: FlagSet, session: Session, side: str = "") -> None:
    """Give a session from `new_session` its token, if the flags have credentials. Raises LoginError."""
    if token := _token(flags, side):
        session.use_token(token)
    elif user := flags.text(f"{side}user"):
        try:
            session.log_in(user, flags.text(f"{side}password"))
        except CallError as error:
            session.close()
            raise LoginError(BAD_CONNECTION, error.text) from None
