"""What clients and operators see of --limit-prefix-growth. The rules are tested in tests/sim/test_prefix_growth.py."""

import gzip
import json
from pathlib import Path

import grpc
import pytest

from quorate.client import BlockingClient, EtcdError, PermissionDeniedError
from quorate.proto.v3lock_pb2 import LockRequest
from tests.e2e.deploy.files import certs
from tests.support.autopilot import LEAK_FLAGS, leak_until
from tests.support.oracle import QUORATE, Member, run, running
from tests.support.rpc import Client

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

PREFIX = b'/secret"}\n\x1b\xff/'
SHOWN = r'"/secret\"}\n\x1b\xff/"'


def finding(member: Member, *flags: str) -> str:
    report = json.loads(run(*QUORATE, f"--endpoints={member.endpoint}", "doctor", "-wjson", *flags).stdout)
    (found,) = [each for each in report["findings"] if each["check"] == "prefix-growth"]
    return f"{found['severity']}: {found['text']}"


def test_a_leak_is_reported_then_refused_and_named_only_to_those_with_permission(tmp_path: Path) -> None:
    with running("quorate", flags=LEAK_FLAGS) as member, BlockingClient(member.endpoint) as client:
        leak_until(member, PREFIX, "growing")
        assert finding(member).startswith(f"warning: new keys under {SHOWN} will be refused")
        leak_until(member, PREFIX, "limited")
        assert b'quorate_prefix_growth_bytes_per_second{client="127.0.0.1",prefix=' in member.get("/metrics")
        lock = LockRequest(name=PREFIX + b"lock", lease=client.lease_grant(600).ID)  # a campaign has the same fields
        for path in ("/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign"):
            with Client(member.endpoint) as rpc, pytest.raises(grpc.RpcError) as refusal:
                rpc.channel.unary_unary(path)(lock.SerializeToString(), timeout=30)
            assert f"cannot create keys under {SHOWN}" in refusal.value.details()
        text = finding(member, f"--bundle={tmp_path}/bundle")
        assert text.startswith(f"error: new keys under {SHOWN} are refused")
        assert "most come from 127.0.0.1:" in text
        assert b"/secret" in member.get("/metrics")
        assert b"/secret" not in gzip.decompress((tmp_path / "bundle").read_bytes())

        for name in ("root", "guest"):
            client.user_add(name, "p")
        client.user_grant_role("root", "root")
        client.auth_enable()
        for name, error, words in (("root", EtcdError, "growth limit"), ("guest", PermissionDeniedError, "denied")):
            with BlockingClient(member.endpoint, user=name, password="p") as user, pytest.raises(error, match=words):
                user.put(PREFIX + b"new", "v")
        assert b"/secret" not in member.get("/metrics")
        assert finding(member, "--user=guest:p") == "error: new keys under a prefix are refused"


def test_metrics_hide_the_prefix_and_the_client_if_clients_need_certificates(tmp_path: Path) -> None:
    certs(tmp_path, "m1")
    # A trusted CA requires certificates even without --client-cert-auth. The test itself uses an http:// URL.
    with running("quorate", flags=[*LEAK_FLAGS, f"--trusted-ca-file={tmp_path}/m1/ca.pem"]) as member:
        leak_until(member, PREFIX, "growing")
        leak_until(member, PREFIX, "limited")
        page = member.get("/metrics")
        assert b'quorate_prefix_growth_bytes_per_second{client="",prefix="(hidden 1)"}' in page
        assert b"/secret" not in page
        text = finding(member)
        assert SHOWN in text
        assert "most come from 127.0.0.1:" in text
