"""Tests of simple tokens, JWTs, and the --auth-token flag that selects between them."""

import base64
import hmac
import json
import random
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from quorate.auth.jwt import METHODS, VERIFY_ONLY, JwtTokens, KeyProblem
from quorate.auth.options import TokenOptionError, make_tokens
from quorate.auth.store import AuthInfo
from quorate.auth.tokens import SimpleTokens, Tokens
from quorate.errors import AUTH_FAILED, RpcError
from quorate.interfaces import NullLog
from quorate.proto.rpc_pb2 import PutRequest
from quorate.runtime.disk import OsDisk
from quorate.server.shared.entry import PUT, RequestIds, entry_data, parse_entry
from tests.support.tokens import SECOND, Loop, keys_of, public_pem

# Simple tokens


def test_simple_token_expires_unless_used_within_its_ttl() -> None:
    loop = Loop()
    tokens = SimpleTokens(loop, 10)
    prefix = tokens.new_prefix()
    assert prefix == "PQRSTUVWXYZabcde"
    token = tokens.assign("u", prefix, 7).encode()
    # As in etcd 3.5.4 and later, the number after the dot is the token's Raft index minus one.
    assert token == b"PQRSTUVWXYZabcde.6"
    # Before etcd 3.5.4, a token ended with the Raft index itself. That form is accepted too.
    assert tokens.claim(b"PQRSTUVWXYZabcde.7") is not None
    for _ in range(3):  # Each use resets the token's TTL.
        loop.now_ns += 10
        assert tokens.claim(token) is not None
    loop.now_ns += 11
    assert tokens.claim(token) is None
    assert len(tokens) == 0


def test_unused_tokens_are_forgotten() -> None:
    loop = Loop()
    tokens = SimpleTokens(loop, 10)
    for index in range(3):
        tokens.assign("u", f"p{index}", index + 1)
        loop.now_ns += 3
    tokens.claim(b"p0.0")
    loop.now_ns += 5
    tokens.expire()
    assert len(tokens) == 2
    assert tokens.claim(b"p1.1") is None


def test_each_tick_forgets_exactly_the_expired_tokens() -> None:
    loop, rng, used_ns = Loop(), random.Random(1), {}
    tokens = SimpleTokens(loop, 10)
    for _ in range(500):
        name = rng.choice("abcdef")
        if rng.random() < 0.4:
            if tokens.claim(f"{name}.0".encode()) is None:
                tokens.assign("u", name, 1)
            used_ns[name] = loop.now_ns
        loop.now_ns += rng.randrange(5)
        tokens.expire()
        assert len(tokens) == sum(loop.now_ns <= each + 10 for each in used_ns.values())


def test_unknown_simple_token_yields_the_raft_index_to_wait_for() -> None:
    tokens = SimpleTokens(Loop(), 10)
    tokens.assign("u", "p", 9)
    for token, index in (
        (b"p.8", 0), (b"q.9", 10), (b".9", 10), (b"q.", 0), (b"q", 0), (b"q.1.2", 0), (b"q.-1", 0), (b"q.+1", 0),
        (b"q.x", 0), (b"q.18446744073709551615", 1 << 64), (b"q.18446744073709551616", 0), (b"q." + b"9" * 99, 0),
    ):  # fmt: skip
        assert tokens.index_of(token) == index, token


def test_disabled_token_provider_neither_issues_nor_accepts_tokens() -> None:
    tokens = Tokens()
    assert tokens.claim(b"x") is None
    with pytest.raises(RpcError, match=AUTH_FAILED.text):
        tokens.sign("u", 1)


# Signed tokens


@pytest.mark.parametrize("method", METHODS)
def test_jwt_is_accepted_unless_modified_or_expired(method: str) -> None:
    loop = Loop()
    private, public = keys_of(method)
    token = JwtTokens(loop, method, private, public, 60 * SECOND).sign("alice", 7).encode()
    header, body, _ = token.split(b".")
    assert json.loads(base64.urlsafe_b64decode(header + b"==")) == {"alg": method, "typ": "JWT"}
    claims = {"exp": 1_700_000_060, "revision": 7, "username": "alice"}
    assert json.loads(base64.urlsafe_b64decode(body + b"==")) == claims
    verifier = JwtTokens(loop, method, private if method.startswith("HS") else b"", public, 0)
    for _ in range(2):
        claim = verifier.claim(token)
        assert claim is not None
        assert (claim.username, claim.revision) == ("alice", 7)
    assert verifier.claim(token[:-6] + b"AAAAA" + token[-1:]) is None
    assert verifier.claim(token.replace(body, body[:-1] + b"A")) is None
    loop.now_ns += 60 * SECOND
    assert verifier.claim(token) is None
    if not method.startswith("HS"):
        with pytest.raises(RpcError) as caught:
            verifier.sign("alice", 7)
        assert caught.value is VERIFY_ONLY


def signed(claims: object, **header: object) -> bytes:
    """Return an HS256-signed JWT with arbitrary claims and header fields."""
    parts = [json.dumps(part).encode() for part in ({"alg": "HS256", **header}, claims)]
    text = b".".join(base64.urlsafe_b64encode(part).rstrip(b"=") for part in parts)
    signature = hmac.digest(b"secret", text, "sha256")
    return text + b"." + base64.urlsafe_b64encode(signature).rstrip(b"=")


def test_malformed_jwt_or_invalid_claims_are_rejected() -> None:
    tokens = JwtTokens(Loop(), "HS256", b"secret", b"", 0)
    good = {"username": "u", "revision": 3}
    accepted = tokens.claim(signed({**good, "revision": 3.9, "other": 1}))
    assert accepted is not None
    assert accepted.revision == 3
    now = 1_700_000_000
    for claims in (
        [], None, {}, {"username": "u"}, {"username": 1, "revision": 1}, {"username": "u", "revision": "1"},
        {"username": "u", "revision": True}, {**good, "exp": now}, {**good, "exp": "x"}, {**good, "nbf": now + 1},
    ):  # fmt: skip
        assert tokens.claim(signed(claims)) is None, claims
    assert tokens.claim(signed({**good, "nbf": now, "exp": now + 1})) is not None
    assert tokens.claim(signed(good, alg="none")) is None
    assert tokens.claim(signed(good, alg="HS512")) is None
    unsigned = signed(good).rsplit(b".", 1)[0]
    for token in (b"", b"a.b", b"a.b.c", b"....", unsigned + b".", b"\xff.\xff.\xff", b"e30.e30.", b"[]" * 20_000):
        assert tokens.claim(token) is None, token
    nested = base64.urlsafe_b64encode(b"[" * 9000).rstrip(b"=")
    assert tokens.claim(nested + b".e30.e30") is None


def test_jwt_signature_must_be_unpadded_base64url() -> None:
    tokens = JwtTokens(Loop(), "HS256", b"secret", b"", 0)
    candidates = (signed({"username": "u", "revision": revision}) for revision in range(1, 100))
    token = next(each for each in candidates if b"-" in each.rpartition(b".")[2])
    assert tokens.claim(token) is not None
    text, _, signature = token.rpartition(b".")
    assert tokens.claim(token + b"=") is None
    assert tokens.claim(text + b"." + signature.replace(b"-", b"+")) is None


@pytest.mark.parametrize("revision", [1e25, 2**64 + 5, 2**64 - 1, -1, 0.5])
def test_any_jwt_revision_claim_fits_into_a_raft_entry(revision: float) -> None:
    tokens = JwtTokens(Loop(), "HS256", b"secret", b"", 0)
    claim = tokens.claim(signed({"username": "alice", "revision": revision, "exp": 1e299}))
    assert claim is not None
    header = AuthInfo(claim.username, claim.revision).header
    data = entry_data(PUT, PutRequest(key=b"k").SerializeToString(), header + RequestIds(1, SECOND).next_suffix())
    parsed = parse_entry(data, 5)
    assert (parsed.kind, parsed.username, parsed.auth_revision) == (PUT, "alice", claim.revision)


def test_jwt_with_invalid_unicode_user_name_is_rejected() -> None:
    tokens = JwtTokens(Loop(), "HS256", b"secret", b"", 0)
    assert tokens.claim(signed({"username": "\ud800", "revision": 9})) is None
    assert tokens.claim(signed({"username": "\U0001f600", "revision": 9})) is not None


def test_missing_or_mismatched_jwt_keys_are_rejected() -> None:
    private, _ = keys_of("RS256")
    other_private, other_public = keys_of("ES256")
    for method, texts in {
        "RS256": [
            (b"", b"", "missing key data"),
            (private, public_pem(rsa.generate_private_key(65537, 2048)), "public and private keys don't match"),
            (other_private, b"", "key is not a valid RSA private key"),
            (b"", other_public, "key is not a valid RSA public key"),
            (b"junk", b"", "invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key"),
            (b"-----BEGIN X-----\n", b"", "invalid private key"),
        ],
        "ES256": [(private, b"", "not a valid ECDSA private key"), (keys_of("ES384")[0], b"", "256 bits")],
        "EdDSA": [(private, b"", "not a valid Ed25519 private key")],
        "HS256": [(b"", b"x", "missing key data")],
    }.items():
        for one, two, text in texts:
            with pytest.raises(KeyProblem, match=text):
                JwtTokens(Loop(), method, one, two, 0)


# Tests of the --auth-token flag


def make(option: str) -> Tokens:
    return make_tokens(option, 300, Loop(), OsDisk(), NullLog())


def test_auth_token_flag_selects_provider_and_rejects_invalid_options(tmp_path: Path) -> None:
    private, public = keys_of("RS256")
    (tmp_path / "key").write_bytes(private)
    (tmp_path / "pub").write_bytes(public)
    assert isinstance(make("simple"), SimpleTokens)
    assert type(make("")) is Tokens
    pair = make(f"jwt,sign-method=RS256,pub-key={tmp_path}/pub,priv-key={tmp_path}/key,ttl=10m,colour=red")
    assert isinstance(pair, JwtTokens)
    claims = json.loads(base64.urlsafe_b64decode(pair.sign("u", 1).split(".")[1] + "=="))
    assert claims["exp"] * SECOND == Loop().time_ns() + 600 * SECOND
    verify_only = make(f"jwt,sign-method=PS512,pub-key={tmp_path}/pub")
    claim = verify_only.claim(make(f"jwt,sign-method=PS512,priv-key={tmp_path}/key").sign("u", 1).encode())
    assert claim is not None
    invalid = "^auth: invalid auth options$"
    for option, text in {
        "paseto": invalid, "simple,x": invalid, "jwt,a=b,a=c": invalid, "jwt,a=b=c": invalid, "jwt": invalid,
        "jwt,sign-method=ES256K": invalid, f"jwt,sign-method=RS256,pub-key={tmp_path}/absent": invalid,
        f"jwt,sign-method=RS256,pub-key={tmp_path}/pub,ttl=1": invalid,
        "jwt,sign-method=RS256": "^auth: missing key data$",
        "jwt,sign-method=none": "unsupported signing method",
        f"jwt,sign-method=RS256,priv-key={tmp_path}/pub": "key is not|invalid private key",
    }.items():  # fmt: skip
        with pytest.raises(TokenOptionError, match=text):
            make(option)
