"""Builds a session from flags and environment variables. Sources: etcd's pkg/flags/flag.go, client/v3/config.go."""

import os
import sys

from quorate.cli.etcdctl.session import SEND_BYTES, CallError, Session, client_log
from quorate.cli.framework.flags import SHADOWED, FlagSet, incomplete_key_pair, take_environment, variable_of
from quorate.cli.framework.program import BAD_ARGS, BAD_CONNECTION, ERROR, Context, ExitError
from quorate.client.policy import KEEPALIVE_NS, client_limits
from quorate.client.target import TlsOptions
from quorate.errors import path_error
lazy from quorate.base.dns import LookupFailedError
lazy from quorate.base.redaction import redact
lazy from quorate.cli.framework.terminal import name_and_password
lazy from quorate.cli.srv import look_up
lazy from quorate.tls import TlsError
lazy from quorate.tls.pem import KeyPair, certificates_in, read_file

PREFIX = "ETCDCTL_"
CONNECT_S = 20  # for one attempt, as in gRPC, when --dial-timeout sets no limit


def apply_environment(context: Context) -> None:
    """Set inherited flags from their environment variables.

    If a variable contradicts its flag, etcdctl fails as upstream's does, and `quorate` uses the flag.
    """
    flags = {flag.name: flag for each in context.path[:-1] for flag in each.flags}
    known = ["API", "WATCH_KEY", "WATCH_RANGE_END"] if context.path[-1].name == "watch" else ["API"]
    for kind, name, text in take_environment(context, flags, PREFIX, [PREFIX + each for each in known]):
        if kind == "twice" and context.matches_upstream:
            client_log().fatal("flags/flag.go:86", SHADOWED, environment_variable=name)
            raise ExitError(ERROR)
        if kind == "invalid" and name == f"{PREFIX}ENDPOINTS":
            raise ExitError(ERROR, text)  # upstream falls back to the default, which may be another cluster
        if kind == "unknown":
            text = f"{name}={text}"
            client_log().warn("flags/flag.go:94", "unrecognized environment variable", environment_variable=text)
    if context.on("debug"):
        for name, flag in sorted(flags.items()):
            sys.stderr.write(f"{variable_of(name, PREFIX)}={redact(name, flag.show(context.value(name)))}\n")


def discovered(domain: str, service_name: str, insecure: bool) -> list[str]:
    """Return the client URLs in a domain's SRV records, including plaintext ones only with `insecure`.

    Raises ExitError.
    """
    try:
        urls = [each.url for each in look_up(domain, service_name)]
    except LookupFailedError as error:
        raise ExitError(ERROR, str(error)) from None
    if insecure:
        return urls
    for url in urls:
        if url.startswith("http://"):
            sys.stderr.write(f'ignoring discovered insecure endpoint "{url}"\n')
    return [url for url in urls if not url.startswith("http://")]


def tls_options(flags: FlagSet, side: str = "") -> tuple[TlsOptions, bool]:
    """Check the files and return the options, and whether they make schemeless endpoints use TLS. Raises ExitError.

    `side` is "dest-" for the flags of the cluster that make-mirror writes to.
    """
    cert, key, cacert = files = [flags.text(side + name) for name in ("cert", "key", "cacert")]
    for name, file in zip(("cert", "key", "cacert"), files, strict=True):
        if not side and not file and name in flags.changed:
            raise ExitError(BAD_ARGS, f"empty string is passed to --{name} option")
    if problem := incomplete_key_pair(cert, key):
        raise ExitError(BAD_ARGS, problem)
    for file in (cacert, cert, key):
        if file and not os.path.exists(file):
            raise ExitError(BAD_ARGS, f"open {file}: no such file or directory")
    if cacert or cert:
        _check_files(cacert, cert, key)
    skip_verify = not side and flags.on("insecure-skip-tls-verify")
    server_name = "" if side or flags.on("insecure-discovery") else flags.text("discovery-srv")
    configured = any(files) or skip_verify or not flags.on(f"{side}insecure-transport")
    return TlsOptions(cacert, cert, key, skip_verify, server_name), configured


def _check_files(cacert: str, cert: str, key: str) -> None:
    """Reject a CA file without certificates, or a certificate that does not match its key, with Go's text.

    The result is not kept: each connection reads the files again, so that a long watch uses a renewed certificate.
    """
    try:
        if cacert and not certificates_in(read_file(cacert)):
            raise TlsError(f"no certificates in {cacert}")
        if cert:
            KeyPair(read_file(cert), read_file(key))
    except OSError as error:
        raise ExitError(BAD_ARGS, path_error("open", "", error)) from None
    except TlsError as error:
        raise ExitError(BAD_ARGS, str(error)) from None


def credentials(flags: FlagSet, side: str = "") -> tuple[str, str]:
    """Return the user name and password from the flags, prompting once for a missing password."""
    user, password = flags.text(f"{side}user"), flags.text(f"{side}password")
    if user and not password:
        user, password = name_and_password(user, "Destination Password: " if side else "Password: ")
        flags.values.update({f"{side}user": user, f"{side}password": password})
    return user, password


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
