"""Parses `--auth-token`, which selects the kind of tokens that a member issues and accepts.

    simple
    jwt,sign-method=RS256,pub-key=app.rsa.pub,priv-key=app.rsa,ttl=10m

An option that etcd rejects raises TokenOptionError with etcd's text. Key files are read through the `Disk` interface.
Source: etcd's server/auth/store.go (NewTokenProvider, decomposeOpts), options.go.
"""

from typing import Final

from quorate.auth.tokens import SimpleTokens, Tokens
from quorate.base.gotext import parse_duration
from quorate.base.units import SECOND
from quorate.interfaces import Disk, Log, Loop

_CALLER: Final = "auth/store.go"
_DEFAULT_SIMPLE_TTL_S: Final = 300
_DEFAULT_JWT_TTL_NS: Final = 300 * SECOND
_KNOWN: Final = ("sign-method", "pub-key", "priv-key", "ttl")


class TokenOptionError(ValueError):
    """The option is invalid. The text is etcd's."""


_INVALID: Final = "auth: invalid auth options"


def make_tokens(option: str, simple_ttl_s: int, loop: Loop, disk: Disk, log: Log) -> Tokens:
    """Return the tokens that an option describes. `simple_ttl_s` is `--auth-token-ttl`. Raises TokenOptionError."""
    kind, *rest = option.split(",")
    given: dict[str, str] = {}
    for text in rest:
        pair = text.split("=")
        if len(pair) != 2 or pair[0] in given:
            log.error(_CALLER, "invalid token option", option=option)
            raise TokenOptionError(_INVALID)
        given[pair[0]] = pair[1]
    if kind == "simple":
        log.warn(_CALLER, "simple token is not cryptographically signed")
        return SimpleTokens(loop, (simple_ttl_s if simple_ttl_s > 0 else _DEFAULT_SIMPLE_TTL_S) * SECOND)
    if kind == "jwt":
        return _make_jwt(given, loop, disk, log)
    if kind == "":
        return Tokens()
    log.warn(_CALLER, "unknown token type", type=kind, error=_INVALID)
    raise TokenOptionError(_INVALID)


def _make_jwt(given: dict[str, str], loop: Loop, disk: Disk, log: Log) -> Tokens:
    from quorate.auth.jwt import METHODS, JwtTokens, KeyProblem

    caller = "auth/jwt.go"
    try:
        ttl_ns = parse_duration(given["ttl"]) if given.get("ttl") else _DEFAULT_JWT_TTL_NS
        public, private = (disk.read(given[name]) if given.get(name) else b"" for name in ("pub-key", "priv-key"))
    except (ValueError, OSError) as error:
        log.error(caller, "problem loading JWT options", error=str(error))  # noqa: TRY400
        raise TokenOptionError(_INVALID) from None
    method = given.get("sign-method", "")
    if method == "none":
        raise TokenOptionError("unsupported signing method: *jwt.signingMethodNone")
    if method not in METHODS:
        log.error(caller, "problem loading JWT options", error="auth: invalid auth signature method")
        raise TokenOptionError(_INVALID)
    unknown = [name for name in given if name not in _KNOWN]
    if unknown:
        log.warn(caller, "unknown JWT options", keys=unknown)
    try:
        return JwtTokens(loop, method, private, public, ttl_ns)
    except KeyProblem as problem:
        raise TokenOptionError(str(problem)) from None
