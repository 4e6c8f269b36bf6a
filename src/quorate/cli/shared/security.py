"""Reads the flags for TLS and authentication, with the errors of etcd's client/v3/config.go."""

import os

from quorate.cli.framework.flags import FlagSet, incomplete_key_pair
from quorate.cli.framework.program import BAD_ARGS, ExitError
from quorate.client.target import TlsOptions
from quorate.errors import path_error
lazy from quorate.cli.framework.terminal import name_and_password
lazy from quorate.tls import TlsError
lazy from quorate.tls.pem import KeyPair, certificates_in, read_file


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
