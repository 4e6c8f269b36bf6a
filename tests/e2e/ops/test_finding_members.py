"""The operator's tools find the members and their metrics, and name the likely cause if that fails."""

import json
import socket
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.e2e.backup.harness import fails, quorate, succeeds
from tests.e2e.proxy.commands import Proxy
from tests.support.oracle import Member, running
from tests.support.ports import free_port
from tests.support.tiers import BOTH_KINDS
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


def two_members(stack: ExitStack, kind: str) -> list[Member]:
    members = [stack.enter_context(closing(Member(kind, name=name))) for name in ("m1", "m2")]
    for each in members:
        each.initial_cluster = ",".join(f"{other.name}={other.peer_url}" for other in members)
    return members


@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_doctor_matches_metrics_urls_to_members_by_their_ids(kind: str) -> None:
    with ExitStack() as stack:
        members = two_members(stack, kind)
        for each in members:
            each.http_listen_port = free_port()
            each.start(wait=False)
        for each in members:
            each.wait_healthy()
        hanging = stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]

        def unknown(*urls: str) -> list[str]:
            done = quorate("doctor", f"--endpoints={members[0].endpoint}", f"--metrics-urls={','.join(urls)}", "-wjson")
            return json.loads(done.stdout)["unknown"]

        (missing,) = unknown(members[1].http_url)
        assert (members[0].endpoint in missing, "--metrics-urls" in missing) == (True, True)
        assert unknown(f"http://127.0.0.1:{hanging}", members[1].http_url, f"{members[0].http_url}/metrics") == []
        assert "expected http://HOST:PORT" in fails("top", f"--endpoints={members[0].endpoint}", "--metrics-urls=2382")


def test_doctor_names_the_log_line_of_different_initial_clusters() -> None:
    with ExitStack() as stack:
        first, second = two_members(stack, "quorate")
        second.initial_cluster += f",m3=http://127.0.0.1:{free_port()}"
        for each in (first, second):
            each.start(wait=False)
        # A member that finds the other already running waits, and is then the only one that logs the reason.
        until(lambda: "cluster ID mismatch" in first.log() + second.log(), 30, first.log_tail)
        error = fails("doctor", f"--endpoints={first.endpoint}", "--command-timeout=1s", "--dial-timeout=1s")
        assert "`cluster ID mismatch` to different --initial-cluster lists" in error


def test_export_names_the_endpoint_that_is_down() -> None:
    endpoint = f"127.0.0.1:{free_port()}"
    error = fails("export", "key", f"--endpoints={endpoint}", "--command-timeout=0.2s")
    assert (f"(endpoints: {endpoint})" in error, "cannot write" in error) == (True, False)


def test_blame_finds_the_audit_log_if_a_proxy_is_the_first_endpoint(tmp_path: Path) -> None:
    with running("quorate", flags=[f"--audit-log={tmp_path}/audit.log"]) as member:
        port = free_port()
        flags = f"--endpoints={member.endpoint}", f"--advertise-client-url=127.0.0.1:{port}"
        with Proxy("quorate", "grpc-proxy", *flags, port=port) as proxy:
            assert member.etcdctl("put", "key", "value").returncode == 0
            command = "blame", "key", f"--endpoints={proxy.endpoint},{member.endpoint}"
            until(lambda: "key was last written" in succeeds(*command))
