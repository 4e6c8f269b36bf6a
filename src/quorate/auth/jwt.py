"""JSON Web Tokens (JWT): signed tokens, for which a member needs no stored state.

    {"alg":"RS256","typ":"JWT"} . {"exp":1700000300,"revision":7,"username":"alice"} . signature

`sign` creates tokens that upstream etcd verifies with the same key. `claim` accepts the tokens that etcd accepts: they
use the configured method, have not expired, and have a string `username` and a numeric `revision`. Keys are loaded and
checked once, at startup. With only a public key, tokens can be verified but not created.

`revision` is the auth revision at which the token was created. Key operations reject the token once users or roles have
changed. Time comes from the event loop, so the JWT library is used only for signatures. A limited number of verified
tokens is cached.
Source: etcd's server/auth/jwt.go, options.go; RFC 7519.
"""

import base64
import json
import warnings
from collections.abc import Callable
from typing import Any, Final

from quorate.auth.tokens import Claim, Tokens
from quorate.base.gobase64 import decode_raw_url
from quorate.base.units import SECOND
from quorate.errors import UNKNOWN, RpcError
from quorate.interfaces import Loop
from quorate.sched.thresholds import thresholds

METHODS: Final = (
    "ES256", "ES384", "ES512", "EdDSA", "HS256", "HS384", "HS512", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512",
)  # fmt: skip
VERIFY_ONLY: Final = RpcError(UNKNOWN, "auth: token signing attempted with verify-only key")

_TOKEN_BYTES_MAX: Final = 16_384
_MAX_REVISION: Final = (1 << 64) - 1
_NEVER_S: Final = 1 << 40
_CURVE_BITS: Final = {"ES256": 256, "ES384": 384, "ES512": 521}


class KeyProblem(Exception):  # noqa: N818 (the text is what etcd prints)
    """A key that cannot be used; the text is etcd's where it has one."""


class _Verified:
    """A verified token: its claim and its validity period, in nanoseconds."""

    def __init__(self, claim: Claim, from_ns: int, until_ns: int) -> None:
        self.claim = claim
        self.from_ns = from_ns
        self.until_ns = until_ns


class JwtTokens(Tokens):
    """Tokens of one signing method. Raises KeyProblem when the keys do not fit it."""

    def __init__(self, loop: Loop, method: str, private: bytes, public: bytes, ttl_ns: int) -> None:
        """`private` and `public` are the files' contents, b"" for none; for HS* `private` is the shared secret."""
        from jwt.algorithms import get_default_algorithms

        self._loop = loop
        self._method = method
        self._ttl_ns = ttl_ns
        self._algorithm: Any = get_default_algorithms()[method]
        self._signer, self._verifier = _load_keys(method, private, public)
        self._header = _encode(json.dumps({"alg": method, "typ": "JWT"}, separators=(",", ":")).encode())
        self._verified: dict[bytes, _Verified] = {}

    def sign(self, username: str, revision: int) -> str:
        """Return a new token. Raises VERIFY_ONLY."""
        if self._signer is None:
            raise VERIFY_ONLY
        expires_s = (self._loop.time_ns() + self._ttl_ns) // SECOND
        claims = {"exp": expires_s, "revision": revision, "username": username}
        body = _encode(json.dumps(claims, separators=(",", ":")).encode())
        signed = self._header + b"." + body
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # warnings about short HMAC secrets, which etcd accepts
            signature: bytes = self._algorithm.sign(signed, self._signer)
        return (signed + b"." + _encode(signature)).decode()

    def claim(self, token: bytes) -> Claim | None:
        found = self._verified.get(token)
        if found is None:
            found = self._verify(token)
            if found is None:
                return None
            if len(self._verified) >= thresholds().jwt_cache_tokens:
                del self._verified[next(iter(self._verified))]
            self._verified[token] = found
        return found.claim if found.from_ns <= self._loop.time_ns() < found.until_ns else None

    def drop_all(self) -> None:
        """Empty the cache. The tokens stay valid, because they depend on no stored state."""
        self._verified = {}

    def _verify(self, token: bytes) -> _Verified | None:
        parts = token.split(b".")
        if len(parts) != 3 or len(token) > _TOKEN_BYTES_MAX:
            return None
        try:
            header = json.loads(decode_raw_url(parts[0]))
            signature = decode_raw_url(parts[2])
            if not isinstance(header, dict) or header.get("alg") != self._method:
                return None
            if not self._algorithm.verify(parts[0] + b"." + parts[1], self._verifier, signature):
                return None
            return _read_claims(json.loads(decode_raw_url(parts[1])))
        except ValueError, RecursionError:
            return None


def _read_claims(claims: object) -> _Verified | None:
    """Parse a token's claims. Return None, or raise ValueError, if they are invalid."""
    if not isinstance(claims, dict):
        return None
    username = claims.get("username")
    revision: Any = claims.get("revision")
    if not isinstance(username, str) or not _is_number(revision):
        return None
    bounds: list[int] = []
    for name, default in (("nbf", 0), ("exp", _NEVER_S * SECOND)):
        value = claims.get(name)
        if value is None:
            bounds.append(default)
        elif _is_number(value):
            bounds.append(int(min(max(0, value), _NEVER_S) * SECOND))
        else:
            return None
    username.encode()  # raises if the name is not valid UTF-8; no user has such a name, and a Raft entry cannot hold it
    return _Verified(Claim(username, min(max(0, int(revision)), _MAX_REVISION)), bounds[0], bounds[1])


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and -(1e300) < value < 1e300


def _encode(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


# -- Keys


def _load_keys(method: str, private: bytes, public: bytes) -> tuple[Any, Any]:
    """Return the signing key (None if there is none) and the verification key."""
    if method.startswith("HS"):
        if not private:
            raise KeyProblem("auth: missing key data")
        return private, private
    signer = _load(_private_key, private, method, "private") if private else None
    verifier = _load(_public_key, public, method, "public") if public else None
    if signer is None and verifier is None:
        raise KeyProblem("auth: missing key data")
    if signer is not None:
        own = signer.public_key()
        if verifier is not None and own != verifier:
            raise KeyProblem("auth: public and private keys don't match")
        verifier = own
    return signer, verifier


def _load(load: Callable[[bytes], Any], data: bytes, method: str, kind: str) -> Any:
    """Return a key of the right type. Raises KeyProblem."""
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

    types: dict[str, tuple[str, tuple[type, type]]] = {
        "RS": ("RSA", (rsa.RSAPrivateKey, rsa.RSAPublicKey)),
        "PS": ("RSA", (rsa.RSAPrivateKey, rsa.RSAPublicKey)),
        "ES": ("ECDSA", (ec.EllipticCurvePrivateKey, ec.EllipticCurvePublicKey)),
        "Ed": ("Ed25519", (ed25519.Ed25519PrivateKey, ed25519.Ed25519PublicKey)),
    }
    name, accepted = types[method[:2]]
    if b"-----BEGIN " not in data:
        raise KeyProblem("invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key")
    try:
        key: Any = load(data)
    except (ValueError, TypeError) as error:
        raise KeyProblem(f"invalid {kind} key: {error}") from None
    if not isinstance(key, accepted):
        raise KeyProblem(f"key is not a valid {name} {kind} key")
    if (
        isinstance(key, ec.EllipticCurvePrivateKey | ec.EllipticCurvePublicKey)
        and key.curve.key_size != _CURVE_BITS[method]
    ):
        raise KeyProblem(f"invalid {kind} key: {method} needs a curve of {_CURVE_BITS[method]} bits")
    return key


def _private_key(data: bytes) -> Any:
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    return load_pem_private_key(data, password=None)


def _public_key(data: bytes) -> Any:
    from cryptography.hazmat.primitives.serialization import load_pem_public_key
    from cryptography.x509 import load_pem_x509_certificate

    if b"CERTIFICATE" in data:
        return load_pem_x509_certificate(data).public_key()
    return load_pem_public_key(data)
