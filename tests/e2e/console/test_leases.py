"""Tests the console's Leases page and the API that supplies its data."""

import asyncio
from collections.abc import Iterator
from unittest.mock import AsyncMock

import pytest

from quorate.client import BlockingClient, Client, PermissionDeniedError
from quorate.console import leases
from quorate.proto import rpc_pb2 as pb
from quorate.testing import EmbeddedMember
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import HTML, TEXT, navigate
from tests.e2e.console.serving import Console
from tests.support.oracle import Member

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]


@pytest.fixture
def revoked(client: BlockingClient) -> Iterator[None]:
    yield
    for lease_id in client.leases():
        client.lease_revoke(lease_id)


@pytest.mark.usefixtures("revoked")
def test_leases_link_to_their_keys_and_back(page: Browser, client: BlockingClient) -> None:
    navigate(page, "#/leases")
    page.until(f"{TEXT}.includes('No leases')")
    for lease_id in [*range(1, leases.PAGE + 1), -2]:
        client.lease_grant(7260, lease_id=lease_id)
    for key in (f"/{HTML}", "/b", "/c", "/d"):
        client.put(key, "leased", lease=-2)
    page.click("Refresh")
    page.until(f"{TEXT}.includes('51 leases')")
    page.click("Next")
    page.until(f"{TEXT}.includes('showing 51 to 51')")
    cells = page.run("[...document.querySelectorAll('td')].map(each => each.innerText)")
    assert cells[:2] == ["fffffffffffffffe", "2 h 1 min"]
    assert cells[2].startswith("2 h")
    assert cells[3].splitlines() == [f"/{HTML}", "/b", "/c", "and 1 more"]
    page.click("and 1 more")
    page.click("/d")
    page.until("document.querySelector('pre')?.textContent.includes('leased')")
    page.run("document.querySelector('key-value .facts a').click()")
    page.until(f"{TEXT}.includes('All leases')")
    page.click("Copy command")
    assert page.until("document.querySelector('output code')?.textContent").endswith(" lease timetolive --keys -- -2")
    client.lease_revoke(-2)
    page.click("Refresh")
    page.until(f"{TEXT}.includes('Lease not found')")
    page.run("location.hash = '#/leases?id=xyz'")
    page.until(f"{TEXT}.includes('up to 16 hexadecimal digits')")


def test_leases_page_looks_up_only_the_50_displayed_leases_out_of_100_000() -> None:
    client = AsyncMock()
    client.leases.return_value = [*range(100_000, 0, -1)]
    client.lease_time_to_live.return_value = pb.LeaseTimeToLiveResponse(TTL=1, keys=[b"k" * 5000] * 100)
    found = asyncio.run(leases.page(client, 0x1000))
    assert client.lease_time_to_live.await_count == len(found["leases"]) == 50
    assert (found["total"], found["previous"], found["next"]) == (100_000, f"{0x1000 - 50:x}", f"{0x1000 + 50:x}")
    assert len(str(found)) < 200_000


def test_keys_of_a_lease_need_read_permission(etcd: EmbeddedMember) -> None:
    with etcd.client() as client:
        for lease_id, key in ((1, "/app/own"), (2, "/secret")):
            client.put(key, "", lease=client.lease_grant(600, lease_id=lease_id).ID)
        client.role_add("app")
        client.role_grant("app", "read", "/app/", prefix=True)
        for user, role in (("root", "root"), ("ada", "app")):
            client.user_add(user, "word")
            client.user_grant_role(user, role)
        client.auth_enable()

    async def work() -> None:
        async with Client(etcd.endpoint, user="ada", password="word") as ada:
            with pytest.raises(PermissionDeniedError):
                await leases.page(ada, 0)
            assert (await leases.one(ada, 1))["leases"][0]["keys"] == [{"name": "/app/own", "level": False}]
            assert (await leases.one(ada, 2))["leases"][0].keys() == {"id", "granted_s", "remaining_s"}

    asyncio.run(work())


@pytest.mark.tier("release")
def test_leases_api_pages_through_100_000_leases_of_a_running_member(served: Console, member: Member) -> None:
    """This test must be the last in the module, because it does not revoke the leases that it creates."""

    async def grant() -> None:
        async with Client(member.endpoint, timeout_s=60) as client:
            for _ in range(200):
                await asyncio.gather(*[client.lease_grant(3600) for _ in range(500)])

    asyncio.run(grant())
    found = served.get("leases")
    assert (found["total"], len(found["leases"])) == (100_000, 50)
    assert served.get(f"leases?from={found['next']}")["before"] == 50
