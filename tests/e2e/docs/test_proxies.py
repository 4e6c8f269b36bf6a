"""Runs the example at the top of docs/deploy/proxies.md."""

import pytest

from quorate.testing import EmbeddedMember
from tests.e2e.deploy.page import commands
from tests.e2e.docs.samples import assert_sample
from tests.e2e.proxy.commands import Proxy
from tests.support.oracle import LONG_TIMEOUT_FLAGS, QUORATE_ETCDCTL, run
from tests.support.ports import free_port

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

SECTION = ("Run a proxy or a gateway", "deploy/proxies.md")
GRPC_PROXY, REQUESTS, GATEWAY = commands(*SECTION)


@pytest.mark.parametrize("start", [GRPC_PROXY, GATEWAY], ids=["grpc-proxy", "gateway"])
def test_etcdctl_writes_and_reads_through_the_proxy(start):
    port = free_port()
    with EmbeddedMember() as member:
        script = (start + REQUESTS).replace(":23790", f":{port}").replace(":2379 ", f":{member.client_port} ")
        (subcommand, verb, *flags), *requests = (line.split()[1:] for line in script.splitlines())
        assert verb == "start"
        with Proxy("quorate", subcommand, *flags, port=port):
            results = [run(*QUORATE_ETCDCTL, *LONG_TIMEOUT_FLAGS, *words) for words in requests]
    assert_sample("".join(result.stdout + result.stderr for result in results), *SECTION)
