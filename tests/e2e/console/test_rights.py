"""What the console shows to users who may not read everything."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from starlette.exceptions import HTTPException

from quorate.client import Client, PermissionDeniedError, TlsOptions
from quorate.console import api, users
from quorate.console.browse import NO_END, Entry, Page, QueryStrategy, cut, joined, read_level
from quorate.console.health import Health
from quorate.console.live import Feeds
from quorate.console.security import Session
from quorate.console.space import Reports
from quorate.errors import PERMISSION_DENIED
from quorate.ops.probe.access import Access
from quorate.proto.auth_pb2 import Permission
from quorate.testing import EmbeddedMember
from tests.e2e.tls.certs import Authority

OTHERS = [b"/app/m", b"/cfg/1", b"/team/red/app"]  # that ada may not read


def test_ranges_that_touch_are_one() -> None:
    ranges = joined([(b"x", NO_END), (b"b", b"c"), (b"a", b"b"), (b"e", b"g"), (b"e", b"f"), (b"y", b"z")])
    assert ranges == [(b"a", b"c"), (b"e", b"g"), (b"x", NO_END)]
    assert cut(ranges, b"b", b"e") == [(b"b", b"c")]
    assert cut(ranges, b"f", NO_END) == [(b"f", b"g"), (b"x", NO_END)]


@pytest.fixture
def endpoint(etcd: EmbeddedMember) -> str:
    """The address of a member on which ada may read some of the keys."""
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
    """Return that of a browser in which ada has signed in."""
    access = Access([endpoint], user="ada", password="a")
    return Session(access, access.client(), Health(access), strategy=QueryStrategy(use_txn=use_txn))


def request(session: Session, **query: str) -> Any:
    words = "&".join([f"{name}={value}" for name, value in query.items()])
    return SimpleNamespace(scope={"query_string": words.encode()}, state=SimpleNamespace(session=session))


@pytest.mark.parametrize("use_txn", [False, True])
def test_a_tree_and_a_search_of_what_may_be_read(endpoint: str, use_txn: bool) -> None:
    """Whatever is typed on the way to a key, and where a permission ends within a level."""

    async def work() -> None:
        session = session_of(endpoint, use_txn)

        async def names(call: Any, **query: str) -> list[str]:
            answer = await call(request(session, **query))
            return [each["name"] for each in json.loads(answer.body)["entries"]]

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


def test_what_takes_the_space_is_told_while_it_may_be_read(endpoint: str) -> None:
    async def work() -> None:
        session, reports = session_of(endpoint), Reports()
        asked = request(session, **{"in": "/team/blue/"})
        asked.app = SimpleNamespace(state=SimpleNamespace(reports=reports))
        while not (told := json.loads((await api.space(asked)).body))["done"]:
            await asyncio.sleep(0.01)
        assert told["keys"] == 1
        async with Client(endpoint, user="root", password="r") as root:
            await root.role_revoke("some", "/team/blue/", prefix=True)
        with pytest.raises(PermissionDeniedError):
            await api.space(asked)
        await session.close()

    asyncio.run(work())


def test_a_few_users_are_asked_for_at_once() -> None:
    asked: list[int] = []

    class Asked(AsyncMock):
        now = 0

        async def user_get(self, name: str) -> list[str]:
            Asked.now += 1
            asked.append(Asked.now)
            await asyncio.sleep(0)
            Asked.now -= 1
            return [name]

    client = Asked()
    client.users.return_value = names = [str(number) for number in range(100)]
    client.roles.return_value = []
    told = asyncio.run(users.list_all(client))["users"]
    assert told == [{"name": name, "roles": [name]} for name in names]
    assert max(asked) <= users.BATCH_SIZE


def test_changes_that_take_long_to_compare_are_named(monkeypatch: pytest.MonkeyPatch, etcd: EmbeddedMember) -> None:
    monkeypatch.setattr(api, "DIFF_BUDGET_S", 0)

    async def work() -> Any:
        async with Client(etcd.endpoint) as client:
            session, feeds = SimpleNamespace(client=client), Feeds()
            asked: Any = request(session, feed="0")  # type: ignore[arg-type]
            asked.app = SimpleNamespace(state=SimpleNamespace(feeds=feeds))
            found = json.loads((await api.live(asked)).body)
            await client.put("k", "1")
            while not found["events"]:
                asked.scope["query_string"] = f"feed={found['feed']}&after={found['after']}".encode()
                found = json.loads((await api.live(asked)).body)
                await asyncio.sleep(0.01)
            feeds.close()
            return found["events"]

    assert asyncio.run(work()) == [{"key": "k", "kind": "created", "diff": []}]


def test_a_certificate_names_its_user(tmp_path: Path) -> None:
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


def test_a_deletion_takes_what_was_shown(endpoint: str) -> None:
    """Also when its user may have more meanwhile, and not when another one has signed in."""

    async def work() -> None:
        session = session_of(endpoint)
        async with Client(endpoint, user="root", password="r") as root:
            await root.role_grant("some", "write", "/", prefix=True)
            what = json.loads((await api.delete_preview(request(session, key="/", prefix="1"))).body)["what"]
            asked = request(session)
            asked.json = AsyncMock(return_value=what)
            ada, session.access = session.access, Access([endpoint], user="root", password="r")
            with pytest.raises(HTTPException, match="the signed-in user has changed"):
                await api.delete(asked)
            session.access = ada
            await root.role_grant("some", "readwrite", "/", prefix=True)
            gone = json.loads((await api.delete(asked)).body)
            assert gone["count"] == 4
            assert [pair.key for pair in (await root.range("/", prefix=True)).kvs] == OTHERS
            asked.json.return_value = {"id": gone["id"]}
            assert json.loads((await api.undelete(asked)).body)["written"] == 4
        await session.close()

    asyncio.run(work())


def test_rights_that_change_show(endpoint: str) -> None:
    async def work() -> None:
        session = session_of(endpoint)

        async def names(level: str = "") -> list[str]:
            answer = await api.level(request(session, **{"in": level}))
            return [each["name"] for each in json.loads(answer.body)["entries"]]

        assert await names() == ["/app/", "/team/"]
        async with Client(endpoint, user="root", password="r") as root:
            await root.role_revoke("some", "/team/blue/", prefix=True)
            assert await names() == ["/app/"]
            await root.role_grant("some", "read", "/cfg/1")
            assert await names("/cfg/") == ["/cfg/1"]
        await session.close()

    asyncio.run(work())


@pytest.mark.parametrize("use_txn", [False, True])
def test_many_permissions_below_one_level_hide_no_other(endpoint: str, use_txn: bool) -> None:
    permitted = [(b"/app/%03d" % number, b"/app/%03d\0" % number) for number in range(300)]
    permitted += [(b"/app/a", b"/app/n"), (b"/app/x", b"/d"), (b"/team/", b"/team0")]

    async def work() -> Page:
        async with Client(endpoint, user="root", password="r") as root:
            for start, _ in permitted[:300]:
                await root.put(start, "")
            return await read_level(root, QueryStrategy(use_txn=use_txn), b"", permitted=permitted)

    assert asyncio.run(work()) == Page([Entry(name, is_level=True) for name in (b"/app/", b"/cfg/", b"/team/")])


def test_changes_are_told_while_they_may_be_read(endpoint: str) -> None:
    async def work() -> None:
        session, feeds = session_of(endpoint), Feeds()

        async def told(last: Any) -> Any:
            asked = request(session, **{"in": "/team/blue/", "feed": str(last["feed"]), "after": str(last["after"])})
            asked.app = SimpleNamespace(state=SimpleNamespace(feeds=feeds))
            return json.loads((await api.live(asked)).body)

        async def changes(last: Any) -> Any:
            while not (last := await told(last))["events"]:
                await asyncio.sleep(0.01)
            return last

        first = await told({"feed": 0, "after": 0})
        async with Client(endpoint, user="root", password="r") as root:
            await root.put("/team/blue/app", "1")
            last = await changes(first)
            assert last["feed"] == first["feed"]
            await root.role_revoke("some", "/team/blue/", prefix=True)
            await root.put("/team/blue/app", "2")
            with pytest.raises(PermissionDeniedError):
                await changes(last)
            assert (await told(last))["denied"]
        feeds.close()
        await session.close()

    asyncio.run(work())
