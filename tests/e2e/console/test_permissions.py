"""What the console shows to users who may not read everything."""

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from starlette.exceptions import HTTPException

from quorate.client import Client, PermissionDeniedError, TlsOptions
from quorate.console import api, download, users
from quorate.console.browse import NO_END, Entry, Page, QueryStrategy, cut, joined, read_level
from quorate.console.health import Health
from quorate.console.live import Feeds
from quorate.console.security import Session
from quorate.console.space import SpaceScans
from quorate.errors import PERMISSION_DENIED
from quorate.ops.probe.access import Access
from quorate.proto.auth_pb2 import Permission
from quorate.testing import EmbeddedMember
from tests.support.certificates import Authority

FORBIDDEN_KEYS = [b"/app/m", b"/cfg/1", b"/team/red/app"]  # keys that the user ada may not read


def test_adjacent_and_overlapping_key_ranges_are_merged() -> None:
    ranges = joined([(b"x", NO_END), (b"b", b"c"), (b"a", b"b"), (b"e", b"g"), (b"e", b"f"), (b"y", b"z")])
    assert ranges == [(b"a", b"c"), (b"e", b"g"), (b"x", NO_END)]
    assert cut(ranges, b"b", b"e") == [(b"b", b"c")]
    assert cut(ranges, b"f", NO_END) == [(b"f", b"g"), (b"x", NO_END)]


@pytest.fixture
def endpoint(etcd: EmbeddedMember) -> str:
    """The endpoint of a member on which the user ada may read only some of the keys."""
    with etcd.client() as client:
        for key in ("/app/a", "/app/b", "/app/m", "/app/x", "/cfg/1", "/team/blue/app", "/team/red/app"):
            client.put(key, "")
        client.user_add("root", "r")
        client.user_grant_role("root", "root")
        client.user_add("ada", "a")
        client.role_add("some")
        client.role_grant("some", "read", "/app/", "/app/m")
        client.role_grant("some", "read", "/app/x")
        client.role_grant("some", "read", "/team/blue/", prefix=True)
        client.user_grant_role("ada", "some")
        client.auth_enable()
    return etcd.endpoint


def session_of(endpoint: str, use_txn: bool = False) -> Session:
    """Return a console session that is signed in as the user ada."""
    access = Access([endpoint], user="ada", password="a")
    return Session(access, access.client(), Health(access), strategy=QueryStrategy(use_txn=use_txn))


def request(session: Session, **query: str) -> Any:
    args = "&".join([f"{name}={value}" for name, value in query.items()])
    return SimpleNamespace(scope={"query_string": args.encode()}, state=SimpleNamespace(session=session))


@pytest.mark.parametrize("use_txn", [False, True])
def test_tree_and_search_show_only_readable_keys(endpoint: str, use_txn: bool) -> None:
    """Unreadable keys stay hidden even if the user types part of a key name, or may read only part of a prefix."""

    async def work() -> None:
        session = session_of(endpoint, use_txn)

        async def names(call: Any, **query: str) -> list[str]:
            response = await call(request(session, **query))
            return [each["name"] for each in json.loads(response.body)["entries"]]

        assert await names(api.level) == ["/app/", "/team/"]
        assert await names(api.level, **{"in": "/app/"}) == ["/app/a", "/app/b", "/app/x"]
        assert await names(api.level, **{"in": "/team/"}) == ["/team/blue/"]
        below = await api.delete_preview(request(session, key="/app/", prefix="1"))
        assert json.loads(below.body)["keys"] == ["/app/a", "/app/b", "/app/x"]
        with pytest.raises(PermissionDeniedError):
            await names(api.level, **{"in": "/cfg/"})
        for text in ("/team", "/team/", "/team/b", "/team/blue", "/team/blue/", "team/", "blue/app"):
            assert (await names(api.search, text=text))[-1] == "/team/blue/app"
        assert await names(api.search, text="/app/") == ["/app/a", "/app/b", "/app/x"]
        assert await names(api.search, text="/cfg/") == []
        await session.close()

    asyncio.run(work())


def test_space_report_is_denied_after_read_permission_is_revoked(endpoint: str) -> None:
    async def work() -> None:
        session, scans = session_of(endpoint), SpaceScans()
        http_request = request(session, **{"in": "/team/blue/"})
        http_request.app = SimpleNamespace(state=SimpleNamespace(scans=scans))
        while not (result := json.loads((await api.space(http_request)).body))["done"]:
            await asyncio.sleep(0.01)
        assert result["keys"] == 1
        async with Client(endpoint, user="root", password="r") as root:
            await root.role_revoke("some", "/team/blue/", prefix=True)
        with pytest.raises(PermissionDeniedError):
            await api.space(http_request)
        await session.close()

    asyncio.run(work())


def test_user_list_limits_its_concurrent_requests() -> None:
    in_flight: list[int] = []

    class CountingClient(AsyncMock):
        now = 0

        async def user_get(self, name: str) -> list[str]:
            CountingClient.now += 1
            in_flight.append(CountingClient.now)
            await asyncio.sleep(0)
            CountingClient.now -= 1
            return [name]

    client = CountingClient()
    client.users.return_value = names = [str(number) for number in range(100)]
    client.roles.return_value = []
    result = asyncio.run(users.list_all(client))["users"]
    assert result == [{"name": name, "roles": [name]} for name in names]
    assert max(in_flight) <= users.BATCH_SIZE


def test_live_event_has_no_diff_when_the_time_budget_is_used_up(
    monkeypatch: pytest.MonkeyPatch, etcd: EmbeddedMember
) -> None:
    monkeypatch.setattr(api, "DIFF_BUDGET_S", 0)

    async def work() -> Any:
        async with Client(etcd.endpoint) as client:
            session, feeds = SimpleNamespace(client=client), Feeds()
            http_request: Any = request(session, feed="0")  # type: ignore[arg-type]
            http_request.app = SimpleNamespace(state=SimpleNamespace(feeds=feeds))
            found = json.loads((await api.live(http_request)).body)
            await client.put("k", "1")
            while not found["events"]:
                http_request.scope["query_string"] = f"feed={found['feed']}&after={found['after']}".encode()
                found = json.loads((await api.live(http_request)).body)
                await asyncio.sleep(0.01)
            feeds.close()
            return found["events"]

    assert asyncio.run(work()) == [{"key": "k", "kind": "created", "mod": 2, "diff": []}]


def test_user_name_is_taken_from_the_client_certificate(tmp_path: Path) -> None:
    pair = Authority(tmp_path).issue("ada", "ada")
    client = AsyncMock()
    client.user_get.return_value = ["some"]
    client.role_get.return_value = [Permission(key=b"a"), Permission(key=b"b", permType=Permission.WRITE)]
    access = Access([], TlsOptions(cert_file=str(pair.cert)))
    assert asyncio.run(users.readable(client, access)) == [(b"a", b"a\0")]
    client.user_get.assert_awaited_with("ada")
    assert asyncio.run(users.name(client, access)) == "ada"
    client.user_get.side_effect = PermissionDeniedError(PERMISSION_DENIED, "no")
    assert asyncio.run(users.name(client, access)) == ""


def test_deletion_removes_only_the_previewed_keys(endpoint: str) -> None:
    """A deletion must not include keys that the user gained access to after the preview.

    The deletion is refused if a different user has signed in since the preview.
    """

    async def work() -> None:
        session = session_of(endpoint)
        async with Client(endpoint, user="root", password="r") as root:
            await root.role_grant("some", "write", "/", prefix=True)
            preview = json.loads((await api.delete_preview(request(session, key="/", prefix="1"))).body)["what"]
            http_request = request(session)
            http_request.json = AsyncMock(return_value=preview)
            ada, session.access = session.access, Access([endpoint], user="root", password="r")
            with pytest.raises(HTTPException, match="the signed-in user has changed"):
                await api.delete(http_request)
            session.access = ada
            await root.role_grant("some", "readwrite", "/", prefix=True)
            deletion = json.loads((await api.delete(http_request)).body)
            assert deletion["count"] == 4
            assert [pair.key for pair in (await root.range("/", prefix=True)).kvs] == FORBIDDEN_KEYS
            http_request.json.return_value = {"id": deletion["id"]}
            assert json.loads((await api.undelete(http_request)).body)["written"] == 4
        await session.close()

    asyncio.run(work())


def test_tree_reflects_granted_and_revoked_permissions(endpoint: str) -> None:
    async def work() -> None:
        session = session_of(endpoint)

        async def names(level: str = "") -> list[str]:
            response = await api.level(request(session, **{"in": level}))
            return [each["name"] for each in json.loads(response.body)["entries"]]

        assert await names() == ["/app/", "/team/"]
        async with Client(endpoint, user="root", password="r") as root:
            await root.role_revoke("some", "/team/blue/", prefix=True)
            assert await names() == ["/app/"]
            await root.role_grant("some", "read", "/cfg/1")
            assert await names("/cfg/") == ["/cfg/1"]
        await session.close()

    asyncio.run(work())


@pytest.mark.parametrize("use_txn", [False, True])
def test_many_permissions_under_one_prefix_do_not_hide_other_prefixes(endpoint: str, use_txn: bool) -> None:
    permitted = [(b"/app/%03d" % number, b"/app/%03d\0" % number) for number in range(300)]
    permitted += [(b"/app/a", b"/app/n"), (b"/app/x", b"/d"), (b"/team/", b"/team0")]

    async def work() -> Page:
        async with Client(endpoint, user="root", password="r") as root:
            for start, _ in permitted[:300]:
                await root.put(start, "")
            return await read_level(root, QueryStrategy(use_txn=use_txn), b"", permitted=permitted)

    assert asyncio.run(work()) == Page([Entry(name, is_level=True) for name in (b"/app/", b"/cfg/", b"/team/")])


def test_live_feed_is_denied_after_read_permission_is_revoked(endpoint: str) -> None:
    async def work() -> None:
        session, feeds = session_of(endpoint), Feeds()

        async def poll(last: Any) -> Any:
            http_request = request(
                session, **{"in": "/team/blue/", "feed": str(last["feed"]), "after": str(last["after"])}
            )
            http_request.app = SimpleNamespace(state=SimpleNamespace(feeds=feeds))
            return json.loads((await api.live(http_request)).body)

        async def changes(last: Any) -> Any:
            while not (last := await poll(last))["events"]:
                await asyncio.sleep(0.01)
            return last

        first = await poll({"feed": 0, "after": 0})
        async with Client(endpoint, user="root", password="r") as root:
            await root.put("/team/blue/app", "1")
            last = await changes(first)
            assert last["feed"] == first["feed"]
            # A member of Quorate sends no later event, but the feed may have buffered one.
            revision = (await root.put("/team/blue/app", "2")).header.revision
            _, feed = await feeds.get(session.client, last["feed"], b"/team/blue/", last["after"])
            async with asyncio.timeout(30):
                while feed.revision < revision:
                    await asyncio.sleep(0.01)
            await root.role_revoke("some", "/team/blue/", prefix=True)
            with pytest.raises(PermissionDeniedError):
                await poll(last)
            assert (await poll(last))["denied"]
        feeds.close()
        await session.close()

    asyncio.run(work())


def test_download_of_a_partly_readable_prefix_is_refused(endpoint: str) -> None:
    async def check() -> None:
        async with Client(endpoint, user="ada", password="a") as client:
            assert len(json.loads((await download.read_part(client, b"/team/blue/", b"", 0, 0))["text"])["kvs"]) == 1
            with pytest.raises(PermissionDeniedError):
                await download.read_part(client, b"/team/", b"", 0, 0)

    asyncio.run(check())
