"""The console's server without a browser: who gets in, what is refused, and what is written."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import socket
import ssl
import subprocess
from contextlib import ExitStack
from http.client import HTTPResponse
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock
from urllib.parse import urlsplit

import pytest
from starlette.requests import Request

from quorate.client import BlockingClient, Client
from quorate.console import api
from quorate.console.app import make_app
from quorate.console.live import Feeds
from quorate.console.serve import UNAUTHENTICATED_MAX
from quorate.ops.probe.access import Access
from quorate.proto.kv_pb2 import Event
from tests.e2e.console.serving import ON_DEMAND, Console, console
from tests.support.oracle import QUORATE_ETCDCTL, Member, environment, running
from tests.support.waiting import until

HTML = "<img src=x onerror=alert(1)>"


pytestmark = pytest.mark.process


def test_each_address_lets_one_browser_in(served: Console) -> None:
    first = served.address.partition(str(served.port))[2]
    status, headers, _ = served.send("GET", first)
    assert (status, "set-cookie" in headers) == (303, False)
    second = served.next_address()
    assert second != served.address
    status, headers, _ = served.send("GET", second.partition(str(served.port))[2])
    assert re.fullmatch(r"/#key=[0-9a-f]{16}\.[\w-]{43}", headers["location"])
    assert headers["set-cookie"].endswith("; HttpOnly; Path=/; SameSite=strict")
    assert served.next_address() != second


def test_without_cookie_and_key_there_is_no_data(served: Console) -> None:
    """Browsers send the cookie to whatever listens on the same host."""
    for without in ({"Cookie": ""}, {"Cookie": f"quorate_console_{served.port}=guess"}, {"X_Console_Key": "guess"}):
        status, _, answer = served.send("GET", "/api/level?in=", **without)
        assert (status, answer["locked"]) == (401, True)


def test_strangers_who_only_connect_lock_nobody_out(served: Console) -> None:
    """The oldest of them have to go; a browser that was let in keeps its connection."""
    begun = f"GET /api/session HTTP/1.1\r\nHost: localhost:{served.port}\r\nCookie: {served.cookie}\r\n".encode()
    rest = f"X-Console-Key: {served.key}\r\n\r\n".encode()

    def status(connection: socket.socket) -> int:
        with HTTPResponse(connection) as answer:
            answer.begin()
            answer.read()
            return answer.status

    with ExitStack() as ending:

        def connect() -> socket.socket:
            return ending.enter_context(socket.create_connection(("127.0.0.1", served.port), 20))

        browser = connect()
        browser.sendall(begun + rest)
        assert status(browser) == 200
        browser.sendall(begun)
        unauthenticated = [connect() for _ in range(UNAUTHENTICATED_MAX + 50)]
        assert [stranger.recv(1) for stranger in unauthenticated[:50]] == [b""] * 50
        browser.sendall(rest)
        assert status(browser) == 200


@pytest.mark.parametrize("path", ["/", "/main.js", "/api/level?in="])
def test_a_foreign_host_is_refused(served: Console, path: str) -> None:
    for host in (
        "evil.example",
        f"evil.example:{served.port}",
        f"127.0.0.1.evil.example:{served.port}",
        "[",
        "localhost:99999",
        "",
    ):
        assert served.send("GET", path, Host=host)[0] == 403, host
    for host in (f"localhost:{served.port}", f"127.0.0.1:{served.port}", "[::1]:9000"):
        assert served.send("GET", path, Host=host)[0] in (200, 401), host


def test_a_foreign_page_is_refused(served: Console) -> None:
    for origin in ("http://evil.example", "null", "http://[", f"http://127.0.0.1:{served.port + 1}"):
        assert served.send("GET", "/api/level?in=", Origin=origin)[0] == 403
        assert served.send("POST", "/api/save", {"key": "k", "text": "", "mod": 0}, Origin=origin)[0] == 403
    assert served.send("GET", "/api/level?in=", Sec_Fetch_Site="cross-site")[0] == 403
    assert served.send("GET", "/api/level?in=", Sec_Fetch_Site="same-site")[0] == 403
    assert served.send("POST", "/api/save", {"key": "k", "text": "", "mod": 0})[0] == 403


@pytest.mark.parametrize("path", ["/", "/main.js", "/none", "/api/level?in=", "/api/value"])
def test_browsers_are_told_what_pages_may_do(served: Console, path: str) -> None:
    policy = served.send("GET", path)[1]["content-security-policy"]
    assert "default-src 'none'; script-src 'self'; style-src 'self'" in policy
    assert "frame-ancestors 'none'" in policy
    assert "unsafe" not in policy
    assert "http" not in policy


def test_no_page_speaks_of_other_hosts() -> None:
    """But for the name of SVG's elements."""
    static = Path(__file__).parents[3] / "src/quorate/console/static"
    files = list(static.iterdir())
    assert sum(path.stat().st_size for path in files if path.stem not in ON_DEMAND) < 60_000
    for name in ON_DEMAND:
        assert sum(path.stat().st_size for path in files if path.stem == name) < 12_000, name
    for path in files:
        text = path.read_text().replace("http://www.w3.org/2000/svg", "")
        assert not re.search(r"https?://\w", text), path.name
        assert "innerHTML" not in text


def test_it_only_reads_unless_told_otherwise(member: Member, client: BlockingClient) -> None:
    client.put("k", "v")
    with console(member.endpoint) as served:
        assert served.get("session")["write"] is False
        seen = client.range("k").header.revision
        for path in ("preview", "save", "delete", "restore", "bring-back"):
            status, answer = served.post(path, key="k", text="w", mod=seen, revision=seen, at=seen)
            assert (status, "--write" in answer["error"]) == (403, True), path
    assert client.range("k").kvs[0].value == b"v"


def test_keys_and_values_of_any_bytes(served: Console, client: BlockingClient) -> None:
    client.put(f"/{HTML}/{HTML}", HTML)
    client.put(b"/\xff\x00/%2F?&=#+", b"\x00\xff")
    entries = served.get("level?in=")["entries"]
    assert [(each["name"], each["level"]) for each in entries] == [
        ("/%3Cimg%20src%3Dx%20onerror%3Dalert(1)%3E/", True),
        ("/%FF%00/", True),
    ]
    shown = []
    for each in entries:
        (below,) = served.get(f"level?in={each['name']}")["entries"]
        shown.append(served.get(f"value?key={below['name']}"))
    assert [(each["form"], each["text"]) for each in shown] == [
        ("text", f"{HTML}\n"),
        ("hex", "00000000: 00ff                                     ..\n"),
    ]
    assert served.get("value?key=/none")["missing"] is True


def test_names_of_a_megabyte(served: Console, client: BlockingClient) -> None:
    """They stand as levels that begin alike, and hide no others."""
    for number in range(3):
        client.put(b"a%d" % number + b"\0" * 1_000_000, "")
    client.put("a1/b", "")
    client.put("b", "")
    cut = [f"a{number}{998 * '%00'}" for number in range(3)]
    names = [each["name"] for each in served.get("level?in=")["entries"]]
    assert names == [cut[0], cut[1], "a1/", cut[2], "b"]
    assert served.get(f"level?in={cut[1]}")["entries"] == [{"name": cut[1] + 1000 * "%00", "level": True}]
    assert [each["name"] for each in served.get("search?text=a1")["entries"]] == [cut[1], "a1/", "a1/b"]
    assert len(json.dumps(served.get("doomed?key=a&prefix=1"))) < 20_000


def test_secrets_are_hidden_until_asked_for(served: Console, client: BlockingClient) -> None:
    client.put("/app/settings", '{"password": "hunter2", "host": "db"}')
    shown = served.get("value?key=/app/settings")
    assert shown["veiled"] is True
    assert "hunter2" not in shown["text"]
    assert '"host": "db"' in shown["text"]
    assert "hunter2" not in str(served.get("history?key=/app/settings"))
    assert "hunter2" in served.get("value?key=/app/settings&reveal=1")["text"]


def test_a_write_that_somebody_else_was_faster_with(served: Console, client: BlockingClient) -> None:
    lease = client.lease_grant(100).ID
    client.put("k", "1", lease=lease)
    seen = served.get("value?key=k")["mod"]
    status, answer = served.post("preview", key="k", text="mine", mod=seen)
    assert (status, answer) == (
        200,
        {"lines": ["@@ -1 +1 @@", "-1", "+mine"], "same": False, "mod": seen, "problem": ""},
    )
    client.put("k", "theirs", lease=lease)
    assert "another client has modified" in served.post("preview", key="k", text="mine", mod=seen)[1]["problem"]
    status, answer = served.post("save", key="k", text="mine", mod=seen)
    assert status == 409
    assert served.post("save", key="k", text="mine", mod=answer["current"]["mod"])[0] == 200
    found = client.get("k")
    assert found is not None
    assert (found.value, found.lease) == (b"mine", lease)
    assert served.post("save", key="new", text="x", mod=0)[0] == 200
    assert served.post("save", key="new", text="y", mod=0)[0] == 409


@pytest.mark.parametrize(
    ("old", "new", "shown"),
    [
        ("on\n", "on", ["-on", "+on", "\\ No newline at end of file"]),
        ("on", "on\n", ["-on", "\\ No newline at end of file", "+on"]),
        ("a\fb", "a\nb", ["-a\\x0cb", "+a", "+b"]),
        ("a\u2028b", "a\nb", ["-a\\u2028b", "+a", "+b"]),
        ("a\u2028b", "a\\u2028b", ["-a\\u2028b", "+a\\\\u2028b"]),
        (None, "", []),
    ],
)
def test_every_change_of_a_text_can_be_saved(
    served: Console, client: BlockingClient, old: str | None, new: str, shown: list[str]
) -> None:
    seen = 0 if old is None else client.put("k", old).header.revision
    told = served.post("preview", key="k", text=new, mod=seen)[1]
    assert (told["lines"][1:], told["same"]) == (shown, False)
    assert served.post("save", key="k", text=new, mod=seen)[0] == 200
    assert served.post("preview", key="k", text=new, mod=0)[1]["same"]


def test_a_long_difference_is_cut(served: Console, client: BlockingClient) -> None:
    """A browser takes many seconds for a hundred thousand lines."""
    seen = client.put("k", "1\n" * 9000).header.revision
    lines = served.post("preview", key="k", text="2\n" * 9000, mod=seen)[1]["lines"]
    assert (len(lines), lines[-1]) == (5001, " ... and 13001 more lines")


def test_a_deletion_and_its_undoing(served: Console, client: BlockingClient) -> None:
    before = {f"/d/{number:03}".encode(): b"x" * number for number in range(150)}
    for key, value in before.items():
        client.put(key, value)
    client.put("/e", "stays")
    delete_preview = served.get("doomed?key=/d/&prefix=1")
    assert (delete_preview["count"], len(delete_preview["keys"]), delete_preview["keys"][0]) == (150, 100, "/d/000")
    client.put("/d/007", "new")
    assert served.post("delete", **delete_preview["what"])[0] == 409
    client.put("/d/007", before[b"/d/007"])
    delete_preview = served.get("doomed?key=/d/&prefix=1")
    status, gone = served.post("delete", **delete_preview["what"])
    assert (status, gone["count"]) == (200, 150)
    assert [pair.key for pair in client.range("", prefix=True).kvs] == [b"/e"]
    client.put("/d/008", "written since")
    status, back = served.post("bring-back", id=gone["id"])
    assert (status, back) == (200, {"written": 149, "more": False, "away": {"keys": [], "count": 0}})
    found = {pair.key: pair.value for pair in client.range("/d/", prefix=True).kvs}
    assert found == before | {b"/d/008": b"written since"}


def test_what_is_not_brought_back(served: Console, client: BlockingClient) -> None:
    """Locks whose holder has gone would stay for ever; what others have deleted is theirs; history may be compacted."""
    lease = client.lease_grant(100).ID
    client.put("/locks/a", "holder", lease=lease)
    client.put("/locks/b", "free")
    assert served.delete("/locks/", prefix=True)[0] == 200
    client.lease_revoke(lease)
    (told,) = served.get("deletions")
    assert (told["key"], told["prefix"], told["count"], told["sure"]) == ("/locks/", True, 2, True)
    back = served.post("bring-back", id=told["id"])
    assert back == (200, {"written": 1, "more": False, "away": {"keys": ["/locks/a"], "count": 1}})
    assert [pair.key for pair in client.range("/locks/", prefix=True).kvs] == [b"/locks/b"]
    assert served.get("deletions") == []
    assert served.post("bring-back", id=told["id"])[1] == {"error": "this deletion has already been undone"}

    client.delete("/locks/b")
    assert served.delete("/locks/b")[1]["count"] == 0
    assert served.get("deletions") == []

    client.put("k", "1")
    gone = served.delete("k")[1]
    client.compact(gone["revision"])
    status, answer = served.post("bring-back", id=gone["id"])
    assert (status, answer["error"]) == (410, "the history has been compacted: this deletion cannot be undone")


def test_a_restored_key_goes_with_its_owner(served: Console, client: BlockingClient) -> None:
    first, second = [client.lease_grant(100).ID for _ in range(2)]
    old = client.put("/services/web", "one", lease=first).header.revision
    client.lease_revoke(first)
    now = client.put("/services/web", "two", lease=second).header.revision
    assert served.post("restore", key="/services/web", at=old, mod=now)[0] == 200
    found = client.range("/services/web").kvs[0]
    assert (found.value, found.lease) == (b"one", second)
    client.delete("/services/web")
    status, answer = served.post("restore", key="/services/web", at=old, mod=0)
    assert status == 502
    assert "cannot restore this key: its lease expired" in answer["error"]


def test_changes_are_told_when_a_page_asks(served: Console, client: BlockingClient) -> None:
    """No answer waits for them: a browser has six connections for all pages."""
    begun = served.get("changes?in=/w/")
    assert (begun["ready"], begun["events"], begun["problem"]) == (True, [], "")
    client.put("/w/a", "1")
    client.put("/other", "1")
    client.put("/w/a", "x" * 100_000)
    client.delete("/w/a")

    def ask(feed: int, after: int) -> list[tuple[str, list[str]]]:
        events: list[tuple[str, list[str]]] = []
        while len(events) < 3:
            found = served.get(f"changes?in=/w/&feed={feed}&after={after}")
            feed, after = found["feed"], found["after"]
            events += [(each["kind"], each["diff"]) for each in found["events"]]
        return events

    expected = [("created", ["@@ -0,0 +1 @@", "+1"]), ("changed", []), ("deleted", [])]
    assert ask(begun["feed"], begun["after"]) == expected
    last = client.range("k").header.revision
    assert ask(begun["feed"] + 1000, last - 4) == expected  # a feed that has ended goes on where the page was


def test_changes_whose_answer_was_lost_are_told_again(served: Console, client: BlockingClient) -> None:
    begun = told = served.get("changes?in=/w/")

    def ask(after: int) -> list[str]:
        nonlocal told
        told = served.get(f"changes?in=/w/&feed={told['feed']}&after={after}")
        return [each["key"] for each in told["events"]]

    client.put("/w/a", "")
    until(lambda: ask(begun["after"]))
    client.put("/w/b", "")
    found = ask(begun["after"])
    while "/w/b" not in found:
        found += ask(told["after"])
    assert found == ["/w/a", "/w/b"]


def test_changes_that_nobody_saw(served: Console, client: BlockingClient) -> None:
    """A page that has slept goes on where it was, also when nothing had happened; what is compacted is said to be."""
    begun = served.get("changes?in=/w/")
    client.put("/w/a", "1")
    revision = client.put("/w/a", "2").header.revision

    def told() -> tuple[list[str], bool]:
        given = served.get(f"changes?in=/w/&after={begun['after']}")
        lost = given["lost"]
        while not given["events"]:
            given = served.get(f"changes?in=/w/&after={given['after']}&feed={given['feed']}")
            lost |= given["lost"]
        return [each["kind"] for each in given["events"]], lost

    assert told() == (["created", "changed"], False)
    client.compact(revision)
    assert told() == (["changed"], True)


def test_changes_go_on_once_the_cluster_has_a_shorter_history() -> None:
    """As after it was restored from a backup."""
    with running("quorate") as member, console(member.endpoint) as served:
        with BlockingClient(member.endpoint) as client:
            for number in range(20):
                client.put("/w/a", str(number))
        told = served.get("changes?in=/w/")
        member.stop()
        shutil.rmtree(member.data_dir)
        member.start()

        def ask() -> Any:
            nonlocal told
            told = served.get(f"changes?in=/w/&after={told['after']}&feed={told['feed']}")
            return told

        until(lambda: ask()["lost"])
        with BlockingClient(member.endpoint) as client:
            client.put("/w/b", "")
        assert [each["key"] for each in until(lambda: ask()["events"])] == ["/w/b"]


def test_a_page_gets_no_changes_of_another_prefix(served: Console, client: BlockingClient) -> None:
    """Numbers begin anew with each console."""
    begun = served.get("changes?in=/w/")
    revision = client.put("/other", "").header.revision
    ask = f"changes?in=/other&after={revision - 1}&feed="
    found = served.get(f"{ask}{begun['feed']}")
    events = found["events"] or until(lambda: served.get(f"{ask}{found['feed']}")["events"])
    assert [each["key"] for each in events] == ["/other"]


def test_changes_that_could_not_be_shown_are_told_again(member: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(event: Event, _: bool) -> dict[str, Any]:
        raise MemoryError(event.kv.key)

    async def work() -> list[str]:
        feeds = Feeds()
        async with asyncio.timeout(20), Client(member.endpoint) as client:

            async def ask(feed: int, after: int) -> dict[str, Any]:
                scope = {
                    "type": "http",
                    "query_string": f"in=/w/&feed={feed}&after={after}".encode(),
                    "app": SimpleNamespace(state=SimpleNamespace(feeds=feeds)),
                    "state": {"session": SimpleNamespace(client=client)},
                }
                found: dict[str, Any] = json.loads(bytes((await api.live(Request(scope))).body))
                return found

            begun = await ask(0, 0)
            await client.put("/w/a", "1")

            async def wait() -> dict[str, Any]:
                found = begun
                while not found["events"]:
                    found = await ask(found["feed"], begun["after"])
                return found

            with monkeypatch.context() as patch:
                patch.setattr(api, "_event", fail)
                with pytest.raises(MemoryError):
                    await wait()
            found = await wait()
            feeds.close()
            return [each["key"] for each in found["events"]]

    assert asyncio.run(work()) == ["/w/a"]


def test_a_script_may_stop_reading_once_it_has_the_address(member: Member) -> None:
    with console(member.endpoint) as served:
        address = served.next_address()
        served.stop_reading()
        assert served.send("GET", address.partition(str(served.port))[2])[0] == 303
        assert served.get("session")["write"] is False


def test_the_browser_is_led_by_a_file_of_its_user(member: Member, tmp_path: Path) -> None:
    """Everybody sees its command line. One in the terminal is waited for, while the console serves."""
    seen, leave = tmp_path / "seen", tmp_path / "leave"
    os.mkfifo(leave)
    browser = tmp_path / "www-browser"
    browser.write_text(f'#!/bin/sh\necho "$1" > {seen}.new\nmv {seen}.new {seen}\nread _ < {leave}\n')
    browser.chmod(0o755)
    command = [*QUORATE_ETCDCTL, f"--endpoints={member.endpoint}", "console"]
    env = environment() | {"BROWSER": f"{browser} %s", "HOME": str(tmp_path)}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=env) as process:
        try:
            served = Console(process)
            until(seen.exists)
            url = seen.read_text().strip()
            page = Path(urlsplit(url).path)
            assert "token" not in url
            assert (page.parent, page.stat().st_mode & 0o777) == (tmp_path, 0o600)
            assert f"url={served.address}" in page.read_text()
            served.enter()
            assert not page.exists()
            leave.write_text("\n")
        finally:
            process.terminate()


def test_a_browser_that_enters_again_can_undo_what_it_deleted(member: Member, client: BlockingClient) -> None:
    with console(member.endpoint, "--write") as served:
        client.put("k", "1")
        gone = served.delete("k")[1]
        earlier = served.cookie
        served.address = served.next_address()
        served.enter()
        assert served.cookie != earlier
        assert served.post("bring-back", id=gone["id"])[1]["written"] == 1


def test_browsers_keep_no_data_and_no_script_of_an_earlier_release(served: Console) -> None:
    kept = {
        path: served.send("GET", path)[1]["cache-control"] for path in ("/", "/main.js", "/api/session", "/api/none")
    }
    assert kept == {"/": "no-cache", "/main.js": "no-cache", "/api/session": "no-store", "/api/none": "no-store"}


def test_what_became_of_a_key_while_it_was_edited(served: Console, client: BlockingClient) -> None:
    lease = client.lease_grant(100).ID
    leased = client.put("/service", "", lease=lease).header.revision
    other = client.put("/other", "").header.revision
    client.lease_revoke(lease)
    client.delete("/other")
    for key, seen, words in (
        ("/service", leased, "its lease expired"),
        ("/other", other, "another client has deleted"),
    ):
        answer = served.post("preview", key=key, text="mine", mod=seen)[1]
        assert (answer["mod"], words in answer["problem"]) == (0, True)


def test_nobody_signs_in_where_authentication_is_off(served: Console) -> None:
    status, answer = served.post("sign-in", user="nobody-has-this-name", password="x")
    assert (status, "authentication is not enabled" in answer["error"]) == (502, True)
    assert served.get("session")["user"] == ""


def test_a_certificate_that_is_being_renewed_is_told() -> None:
    session = SimpleNamespace(client=AsyncMock(), access=Access([]))
    sessions: Any = SimpleNamespace(of=lambda _: session, sign_in=AsyncMock(side_effect=ssl.SSLError(1, "no such key")))
    app = make_app(sessions, {}, "localhost", write=False, command="")
    headers = [(b"host", b"localhost"), (b"origin", b"http://localhost")]
    scope = {"type": "http", "method": "POST", "path": "/api/sign-in", "headers": headers, "query_string": b""}
    body = {"type": "http.request", "body": b'{"user": "ada", "password": ""}'}
    send = AsyncMock()
    asyncio.run(app({**scope, "client": ("::1", 1)}, AsyncMock(return_value=body), send))
    start, sent = [call.args[0] for call in send.await_args_list]
    assert (start["status"], json.loads(sent["body"])) == (502, {"error": "no such key"})


def test_an_earlier_value_comes_back(served: Console, client: BlockingClient) -> None:
    client.put("k", b"\x00one")
    client.put("k", "two")
    new, old = served.get("history?key=k")["revisions"][:2]
    assert served.post("restore", key="k", at=old["mod"], mod=old["mod"])[0] == 409
    assert served.post("restore", key="k", at=old["mod"], mod=new["mod"])[0] == 200
    client.delete("k")
    assert served.post("restore", key="k", at=old["mod"], mod=0)[0] == 200
    found = client.get("k")
    assert found is not None
    assert found.value == b"\x00one"


def test_users_see_what_the_cluster_permits_them(member: Member, client: BlockingClient) -> None:
    client.put("/app/x", "1")
    client.put("/other/y", "2")
    client.user_add("root", "r")
    client.user_grant_role("root", "root")
    client.user_add("ada", "a")
    client.role_add("app")
    client.role_grant("app", "read", "/app/", prefix=True)
    client.user_grant_role("ada", "app")
    client.auth_enable()
    try:
        with console(member.endpoint, "--write") as served:
            status, _, answer = served.send("GET", "/api/level?in=")
            assert (status, answer["denied"]) == (403, True)
            assert served.send("GET", "/api/findings")[0] == 403
            assert served.post("sign-in", user="ada", password="wrong")[0] == 403
            assert served.post("sign-in", user="ada", password="a")[0] == 200
            assert served.get("session")["user"] == "ada"
            assert served.get("level?in=")["entries"] == [{"name": "/app/", "level": True}]
            assert served.get("search?text=/")["entries"] == [
                {"name": "/app/", "level": True},
                {"name": "/app/x", "level": False},
            ]
            assert served.get("value?key=/app/x")["text"] == "1\n"
            assert served.send("GET", "/api/value?key=/other/y")[0] == 403
            assert served.post("save", key="/app/x", text="2", mod=0)[0] == 403
            assert served.post("sign-in", user="root", password="r")[0] == 200
            told = served.get("users")
            assert told["users"] == [{"name": "ada", "roles": ["app"]}, {"name": "root", "roles": ["root"]}]
            permission = {"kind": "read", "scope": "prefix", "key": "/app/", "end": "/app0"}
            assert told["roles"][0] == {"name": "app", "permissions": [permission]}
            gone = served.delete("/other/y")[1]
            assert served.post("sign-in", user="ada", password="a")[0] == 200
            assert served.get("deletions") == []
            assert served.post("bring-back", id=gone["id"])[0] == 410
            assert served.post("sign-in", user="root", password="r")[0] == 200
            assert [each["key"] for each in served.get("deletions")] == ["/other/y"]
            assert served.post("bring-back", id=gone["id"])[1]["written"] == 1
    finally:
        with BlockingClient(member.endpoint, user="root", password="r") as root:
            root.auth_disable()
            for user in root.users():
                root.user_delete(user)
            root.role_delete("app")
