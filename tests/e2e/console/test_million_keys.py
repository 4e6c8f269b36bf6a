"""With a million keys, the console reads only what it shows."""

import asyncio

import pytest

from tests.e2e.console.million_keys import CLICKS, FIRST_SCREEN, fill, load
from tests.e2e.console.serving import console
from tests.support.oracle import running

SENT = "etcd_network_client_grpc_sent_bytes_total"


@pytest.mark.tier("release")
@pytest.mark.process
def test_browsing_a_million_keys_reads_few_of_them() -> None:
    with running("quorate") as member:
        asyncio.run(fill(member.endpoint))
        with console(member.endpoint) as served:
            before = member.metric(SENT)
            assert load(served, FIRST_SCREEN) < 100_000
            load(served, CLICKS)
            assert 0 < member.metric(SENT) - before < 500_000  # the names alone have 40 MB
