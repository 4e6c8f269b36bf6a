"""Upstream etcd and Quorate accept each other's signed tokens, and both exit on invalid token options."""

from pathlib import Path

import pytest

from quorate.auth.jwt import JwtTokens
from quorate.proto import rpc_pb2 as pb
from tests.compat.auth.users import Client, set_up
from tests.compat.members import SingleMember, running_single
from tests.support.tokens import Loop, keys_of, option

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

OLD_AUTH_REVISION = "etcdserver: revision of auth store is old"


@pytest.mark.parametrize("method", ["RS256", "PS384", "ES256", "HS512"])
def test_jwt_tokens_are_interchangeable_with_upstream(tmp_path: Path, method: str) -> None:
    loop = Loop()
    loop.now_ns = 1 << 60  # With the very long TTL below, tokens signed by the test never expire.
    tokens = JwtTokens(loop, method, *keys_of(method), 1 << 62)
    flags = ["--bcrypt-cost=4", option(tmp_path, method)]
    issued = {}
    for kind in ("upstream", "quorate"):
        with running_single(kind, flags=flags) as member, Client(member) as client:
            set_up(client)
            client.log_in("alice", "alice")
            issued[kind] = client.token
            assert isinstance(client.put(b"a"), pb.PutResponse)
            assert client.put(b"b") == "etcdserver: permission denied"
            client.token = tokens.sign("alice", 99)[:-4] + "AAAA"
            assert client.put(b"a") == "etcdserver: invalid auth token"
            client.token = tokens.sign("alice", 1)
            assert client.put(b"a") == OLD_AUTH_REVISION
            client.token = tokens.sign("root", 1)
            status = client.call("Auth/AuthStatus", pb.AuthStatusRequest())
            assert isinstance(status, pb.AuthStatusResponse), status
            client.token = tokens.sign("alice", status.authRevision)
            assert isinstance(client.put(b"a"), pb.PutResponse)
    # Set the test's fake clock to 1970, so that it treats the tokens that the servers issued as not yet expired.
    loop.now_ns = 0
    for token in issued.values():
        claim = tokens.claim(token.encode())
        assert claim is not None
        assert claim.username == "alice"


@pytest.mark.parametrize(
    "text", ["jwt", "paseto", "jwt,sign-method=RS256", "jwt,sign-method=HS256,priv-key=/nowhere", "simple,x"]
)
def test_invalid_auth_token_option_fails_startup(text: str) -> None:
    reasons = []
    for kind in ("upstream", "quorate"):
        member = SingleMember(kind, flags=[f"--auth-token={text}"])
        try:
            member.start(wait=False)
            assert member.process is not None
            assert member.process.wait(20) == 1
            reasons.append(
                "auth: missing key data" in member.log_tail() or "auth: invalid auth options" in member.log_tail()
            )
        finally:
            member.close()
    assert reasons == [True, True]
