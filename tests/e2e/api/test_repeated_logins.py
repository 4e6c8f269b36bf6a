"""Clients that log in for each request do not lock out other clients."""

import asyncio

import grpc
import pytest

from quorate.client import BlockingClient, Client
from quorate.ops.probe.metrics import Metrics
from quorate.proto.rpc_pb2 import AuthenticateRequest
from tests.support.oracle import running
from tests.support.rpc import unary

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

WORKERS, LOGINS = 50, 4


def test_all_logins_succeed_beside_50_workers_that_log_in_for_each_request() -> None:
    async def request(user: str) -> None:
        async with Client(member.endpoint, user=user, password=user, timeout_s=120) as client:
            await client.put("key", user)

    async def repeat(user: str) -> None:
        for _ in range(LOGINS):
            await request(user)

    async def crowd() -> None:
        await asyncio.gather(*[repeat("root") for _ in range(WORKERS)], repeat("other"))

    def cpu_s() -> float:
        return Metrics(member.get("/metrics").decode()).value("process_cpu_seconds_total")

    with running("quorate", flags=["--bcrypt-cost=10"]) as member:
        with BlockingClient(member.endpoint, timeout_s=120) as admin:
            for name in ("root", "other"):
                admin.user_add(name, name)
                admin.user_grant_role(name, "root")
            admin.auth_enable()
        begun_s = cpu_s()
        asyncio.run(request("root"))
        first_s = cpu_s() - begun_s
        asyncio.run(crowd())
        # Without the cache, each of the other client's logins waits for 50 checks.
        assert cpu_s() - begun_s < first_s * WORKERS * LOGINS / 3


@pytest.mark.tier("release")
def test_1500_simultaneous_logins_succeed() -> None:
    with running("quorate", flags=["--bcrypt-cost=13"]) as member:  # all arrive during the first check
        with BlockingClient(member.endpoint, timeout_s=120) as admin:
            admin.user_add("root", "secret")
            admin.user_grant_role("root", "root")
            admin.auth_enable()
        with grpc.insecure_channel(member.endpoint) as channel:
            login, request = unary(channel, "Auth/Authenticate"), AuthenticateRequest(name="root", password="secret")
            calls = [login.future(request, timeout=120) for _ in range(1500)]
            assert len({call.result().token for call in calls}) == 1500
