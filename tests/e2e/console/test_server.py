"""The console's HTTP API, without a browser: sessions, refused requests, reads and writes."""

import asyncio
import json
import re
import shutil
import socket
import ssl
import subprocess
from contextlib import ExitStack
from graphlib import TopologicalSorter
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
from tests.e2e.console.serving import ON_DEMAND, Console, console
from tests.support.internal_errors import checked_log
from tests.support.oracle import QUORATE, Member, environment, running
from tests.support.waiting import until

HTML = "<img src=x onerror=alert(1)>"


pytestmark = pytest.mark.process


def test_sign_in_url_works_only_once(served: Console) -> None:
    first = served.address.partition(str(served.port))[2]
    status, headers, _ = served.send("GET", first)
    assert (status, "set-cookie" in headers) == (303, False)
    second = served.next_address()
    assert second != served.address
    status, headers, _ = served.send("GET", second.partition(str(served.port))[2])
    assert re.fullmatch(r"/#key=[0-9a-f]{16}\.[\w-]{43}", headers["location"])
    assert headers["set-cookie"].endswith("; HttpOnly; Path=/; SameSite=strict")
    assert served.next_address() != second


def test_api_requires_both_the_cookie_and_the_session_key(served: Console) -> None:
    """The cookie alone is not enough, because browsers send it to every port of the same host."""
    for without in ({"Cookie": ""}, {"Cookie": f"quorate_console_{served.port}=guess"}, {"X_Console_Key": "guess"}):
        status, _, response = served.send("GET", "/api/level?in=", **without)
        assert (status, response["locked"]) == (401, True)


@pytest.mark.tier("ci")
def test_idle_unauthenticated_connections_do_not_lock_out_a_session(served: Console) -> None:
    """The oldest unauthenticated connections are closed, and a signed-in browser keeps its connection."""
    start = f"GET /api/session HTTP/1.1\r\nHost: localhost:{served.port}\r\nCookie: {served.cookie}\r\n".encode()
    rest = f"X-Console-Key: {served.key}\r\n\r\n".encode()

    def status(connection: socket.socket) -> int:
        with HTTPResponse(connection) as response:
            response.begin()
            response.read()
            return response.status

    with ExitStack() as stack:

        def connect() -> socket.socket:
            return stack.enter_context(socket.create_connection(("127.0.0.1", served.port), 20))

        browser = connect()
        browser.sendall(start + rest)
        assert status(browser) == 200
        browser.sendall(start)
        unauthenticated = [connect() for _ in range(UNAUTHENTICATED_MAX + 50)]
        assert [each.recv(1) for each in unauthenticated[:50]] == [b""] * 50
        browser.sendall(rest)
        assert status(browser) == 200


@pytest.mark.parametrize("path", ["/", "/main.js", "/api/level?in="])
def test_unknown_host_header_is_refused(served: Console, path: str) -> None:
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


def test_cross_origin_request_is_refused(served: Console) -> None:
    for origin in ("http://evil.example", "null", "http://[", f"http://127.0.0.1:{served.port + 1}"):
        assert served.send("GET", "/api/level?in=", Origin=origin)[0] == 403
        assert served.send("POST", "/api/save", {"key": "k", "text": "", "mod": 0}, Origin=origin)[0] == 403
    assert served.send("GET", "/api/level?in=", Sec_Fetch_Site="cross-site")[0] == 403
    assert served.send("GET", "/api/level?in=", Sec_Fetch_Site="same-site")[0] == 403
    assert served.send("POST", "/api/save", {"key": "k", "text": "", "mod": 0})[0] == 403


@pytest.mark.parametrize("path", ["/", "/main.js", "/none", "/api/level?in=", "/api/value"])
def test_responses_have_a_strict_content_security_policy(served: Console, path: str) -> None:
    policy = served.send("GET", path)[1]["content-security-policy"]
    assert "default-src 'none'; script-src 'self'; style-src 'self'" in policy
    assert "frame-ancestors 'none'" in policy
    assert "unsafe" not in policy
    assert "http" not in policy


def test_static_files_are_small_and_use_no_external_url_or_inner_html() -> None:
    """The only URL that the static files may contain is the SVG namespace, which browsers do not fetch."""
    static = Path(__file__).parents[3] / "src/quorate/console/static"
    files = list(static.iterdir())
    # Measure file sizes without whitespace, so that reformatting a file cannot push it over the size limit.
    sizes = {path: len(b"".join(path.read_bytes().split())) for path in files}
    assert sum(sizes[path] for path in files if path.stem not in ON_DEMAND) < 48_200
    for name in ON_DEMAND:
        assert sum(sizes[path] for path in files if path.stem == name) < 10_100, name
    for path in files:
        text = path.read_text().replace("http://www.w3.org/2000/svg", "")
        assert not re.search(r"https?://\w", text), path.name
        assert "innerHTML" not in text


def test_console_is_read_only_without_the_write_flag(member: Member, client: BlockingClient) -> None:
    client.put("k", "v")
    with console(member.endpoint) as served:
        assert served.get("session")["write"] is False
        seen = client.range("k").header.revision
        for path in ("preview", "save", "delete", "preview-restore", "restore", "preview-undo", "bring-back"):
            status, response = served.post(path, key="k", text="w", mod=seen, revision=seen, at=seen)
            assert (status, "--write" in response["error"]) == (403, True), path
    assert client.range("k").kvs[0].value == b"v"


def test_keys_and_values_may_contain_any_bytes(served: Console, client: BlockingClient) -> None:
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


def test_megabyte_key_names_are_truncated(served: Console, client: BlockingClient) -> None:
    """The key tree lists a truncated key name as an expandable prefix, and still lists the neighbouring keys."""
    for number in range(3):
        client.put(b"a%d" % number + b"\0" * 1_000_000, "", timeout_s=30)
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


def test_save_is_refused_after_a_concurrent_write(served: Console, client: BlockingClient) -> None:
    lease = client.lease_grant(100).ID
    client.put("k", "1", lease=lease)
    seen = served.get("value?key=k")["mod"]
    status, response = served.post("preview", key="k", text="mine", mod=seen)
    assert (status, response) == (
        200,
        {"lines": ["@@ -1 +1 @@", "-1", "+mine"], "same": False, "mod": seen, "problem": ""},
    )
    client.put("k", "theirs", lease=lease)
    assert "another client has modified" in served.post("preview", key="k", text="mine", mod=seen)[1]["problem"]
    status, response = served.post("save", key="k", text="mine", mod=seen)
    assert status == 409
    assert served.post("save", key="k", text="mine", mod=response["current"]["mod"])[0] == 200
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
def test_changes_to_line_endings_and_escapes_appear_in_the_diff_and_can_be_saved(
    served: Console, client: BlockingClient, old: str | None, new: str, shown: list[str]
) -> None:
    seen = 0 if old is None else client.put("k", old).header.revision
    result = served.post("preview", key="k", text=new, mod=seen)[1]
    assert (result["lines"][1:], result["same"]) == (shown, False)
    assert served.post("save", key="k", text=new, mod=seen)[0] == 200
    assert served.post("preview", key="k", text=new, mod=0)[1]["same"]


def test_long_diff_is_truncated(served: Console, client: BlockingClient) -> None:
    """A browser takes many seconds to render a hundred thousand lines."""
    seen = client.put("k", "1\n" * 9000).header.revision
    lines = served.post("preview", key="k", text="2\n" * 9000, mod=seen)[1]["lines"]
    assert (len(lines), lines[-1]) == (5001, " ... and 13001 more lines")


def bring_back(served: Console, deletion: dict) -> tuple[int, dict]:
    """Undo a deletion as the page does: a request ends after about a second, and says whether more is left."""
    while (response := served.post("bring-back", id=deletion["id"]))[1].get("more"):
        pass
    return response


def test_undo_restores_deleted_keys_except_those_written_since(served: Console, client: BlockingClient) -> None:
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
    status, deletion = served.post("delete", **delete_preview["what"])
    assert (status, deletion["count"]) == (200, 150)
    assert [pair.key for pair in client.range("", prefix=True).kvs] == [b"/e"]
    client.put("/d/008", "written since")
    status, undone = bring_back(served, deletion)
    skipped = {"away": {"keys": [], "count": 0}, "recreated": {"keys": ["/d/008"], "count": 1}}
    assert (status, undone) == (200, {"written": 149, "more": False, **skipped})
    found = {pair.key: pair.value for pair in client.range("/d/", prefix=True).kvs}
    assert found == before | {b"/d/008": b"written since"}


def test_undo_does_not_restore_expired_leases_other_deletions_or_compacted_keys(
    served: Console, client: BlockingClient
) -> None:
    """Undo skips a key whose lease has ended, because without a lease the key (a lock, say) would never expire."""
    lease = client.lease_grant(100).ID
    client.put("/locks/a", "holder", lease=lease)
    client.put("/locks/b", "free")
    assert served.delete("/locks/", prefix=True)[0] == 200
    client.lease_revoke(lease)
    (result,) = served.get("deletions")
    assert (result["key"], result["prefix"], result["count"], result["sure"]) == ("/locks/", True, 2, True)
    undone = bring_back(served, result)
    skipped = {"away": {"keys": ["/locks/a"], "count": 1}, "recreated": {"keys": [], "count": 0}}
    assert undone == (200, {"written": 1, "more": False, **skipped})
    assert [pair.key for pair in client.range("/locks/", prefix=True).kvs] == [b"/locks/b"]
    assert served.get("deletions") == []
    assert served.post("bring-back", id=result["id"])[1] == {"error": "this deletion has already been undone"}

    client.delete("/locks/b")
    assert served.delete("/locks/b")[1]["count"] == 0
    assert served.get("deletions") == []

    client.put("k", "1")
    deletion = served.delete("k")[1]
    client.compact(deletion["revision"])
    status, response = bring_back(served, deletion)
    assert (status, response["error"]) == (410, "the history has been compacted: this deletion cannot be undone")


def test_restoring_an_old_value_keeps_the_current_lease_of_the_key(served: Console, client: BlockingClient) -> None:
    first, second = [client.lease_grant(100).ID for _ in range(2)]
    old = client.put("/services/web", "one", lease=first).header.revision
    client.lease_revoke(first)
    now = client.put("/services/web", "two", lease=second).header.revision
    assert served.post("restore", key="/services/web", at=old, mod=now)[0] == 200
    found = client.range("/services/web").kvs[0]
    assert (found.value, found.lease) == (b"one", second)
    client.delete("/services/web")
    status, response = served.post("restore", key="/services/web", at=old, mod=0)
    assert status == 502
    assert "cannot restore this key: its lease expired" in response["error"]


def test_live_feed_returns_changes_when_polled(served: Console, client: BlockingClient) -> None:
    """The feed does not use long polling, which could use up the six connections that a browser allows per host."""
    start = served.get("changes?in=/w/")
    assert (start["ready"], start["events"], start["problem"]) == (True, [], "")
    client.put("/w/a", "1")
    client.put("/other", "1")
    client.put("/w/a", "x" * 100_000)
    client.delete("/w/a")

    def poll(feed: int, after: int) -> list[tuple[str, list[str]]]:
        events: list[tuple[str, list[str]]] = []
        while len(events) < 3:
            found = served.get(f"changes?in=/w/&feed={feed}&after={after}")
            feed, after = found["feed"], found["after"]
            events += [(each["kind"], each["diff"]) for each in found["events"]]
        return events

    expected = [("created", ["@@ -0,0 +1 @@", "+1"]), ("changed", []), ("deleted", [])]
    assert poll(start["feed"], start["after"]) == expected
    last = client.range("k").header.revision
    # If the console does not know the feed ID, it starts a new feed after the given revision.
    assert poll(start["feed"] + 1000, last - 4) == expected


def test_live_feed_resends_changes_after_a_lost_response(served: Console, client: BlockingClient) -> None:
    start = result = served.get("changes?in=/w/")

    def poll(after: int) -> list[str]:
        nonlocal result
        result = served.get(f"changes?in=/w/&feed={result['feed']}&after={after}")
        return [each["key"] for each in result["events"]]

    client.put("/w/a", "")
    until(lambda: poll(start["after"]))
    client.put("/w/b", "")
    found = poll(start["after"])
    while "/w/b" not in found:
        found += poll(result["after"])
    assert found == ["/w/a", "/w/b"]


def test_live_feed_catches_up_and_reports_compacted_changes_as_lost(served: Console, client: BlockingClient) -> None:
    """A suspended browser tab resumes at its last revision, even if it had received no event yet."""
    start = served.get("changes?in=/w/")
    client.put("/w/a", "1")
    revision = client.put("/w/a", "2").header.revision

    def catch_up() -> tuple[list[str], bool]:
        given = served.get(f"changes?in=/w/&after={start['after']}")
        lost = given["lost"]
        while not given["events"]:
            given = served.get(f"changes?in=/w/&after={given['after']}&feed={given['feed']}")
            lost |= given["lost"]
        return [each["kind"] for each in given["events"]], lost

    assert catch_up() == (["created", "changed"], False)
    client.compact(revision)
    assert catch_up() == (["changed"], True)


@pytest.mark.tier("ci")
def test_live_feed_resumes_after_the_cluster_revision_goes_back() -> None:
    """The cluster's revision decreases when the cluster is restored from a backup."""
    with running("quorate") as member, console(member.endpoint) as served:
        with BlockingClient(member.endpoint) as client:
            for number in range(20):
                client.put("/w/a", str(number))
        result = served.get("changes?in=/w/")
        member.stop()
        shutil.rmtree(member.data_dir)
        member.start()

        def poll() -> Any:
            nonlocal result
            result = served.get(f"changes?in=/w/&after={result['after']}&feed={result['feed']}")
            return result

        until(lambda: poll()["lost"])
        until(lambda: poll()["after"] == 1)  # the watch may notice the restore first, and then starts again from now
        with BlockingClient(member.endpoint) as client:
            client.put("/w/b", "")
        assert [each["key"] for each in until(lambda: poll()["events"])] == ["/w/b"]


def test_feed_id_of_another_prefix_is_not_reused(served: Console, client: BlockingClient) -> None:
    """Each console process numbers its feeds from the start, so an old tab's feed ID may now belong to another feed."""
    start = served.get("changes?in=/w/")
    revision = client.put("/other", "").header.revision
    poll = f"changes?in=/other&after={revision - 1}&feed="
    found = served.get(f"{poll}{start['feed']}")
    events = found["events"] or until(lambda: served.get(f"{poll}{found['feed']}")["events"])
    assert [each["key"] for each in events] == ["/other"]


def test_live_feed_resends_changes_after_a_rendering_error(member: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object, **__: object) -> dict[str, Any]:
        raise MemoryError

    async def work() -> list[str]:
        feeds = Feeds()
        async with asyncio.timeout(20), Client(member.endpoint) as client:

            async def poll(feed: int, after: int) -> dict[str, Any]:
                scope = {
                    "type": "http",
                    "query_string": f"in=/w/&feed={feed}&after={after}".encode(),
                    "app": SimpleNamespace(state=SimpleNamespace(feeds=feeds)),
                    "state": {"session": SimpleNamespace(client=client)},
                }
                found: dict[str, Any] = json.loads(bytes((await api.live(Request(scope))).body))
                return found

            start = await poll(0, 0)
            await client.put("/w/a", "1")

            async def wait() -> dict[str, Any]:
                found = start
                while not found["events"]:
                    found = await poll(found["feed"], start["after"])
                return found

            with monkeypatch.context() as patch:
                patch.setattr(api, "compare", fail)
                with pytest.raises(MemoryError):
                    await wait()
            found = await wait()
            feeds.close()
            return [each["key"] for each in found["events"]]

    assert asyncio.run(work()) == ["/w/a"]


def test_console_keeps_serving_after_its_stdout_is_closed(member: Member) -> None:
    with console(member.endpoint) as served:
        address = served.next_address()
        served.stop_reading()
        assert served.send("GET", address.partition(str(served.port))[2])[0] == 303
        assert served.get("session")["write"] is False


@pytest.mark.tier("ci")
def test_browser_gets_a_private_file_that_holds_the_token(member: Member, tmp_path: Path) -> None:
    """The sign-in token is passed in a file, because every local user can see the browser's command line.

    The test also checks that the console serves requests while the browser command is still running.
    """
    seen, stay = tmp_path / "seen", tmp_path / "stay"
    stay.touch()  # the browser exits when this file is gone, even if it starts after the test has failed
    browser = tmp_path / "www-browser"
    browser.write_text(
        f'#!/bin/sh\necho "$1" > {seen}.new\nmv {seen}.new {seen}\nwhile [ -e {stay} ]; do sleep 0.05; done\n'
    )
    browser.chmod(0o755)
    command = [*QUORATE, f"--endpoints={member.endpoint}", "console"]
    env = environment() | {"BROWSER": f"{browser} %s", "HOME": str(tmp_path)}
    with (
        checked_log("the console") as log,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True, env=env) as process,
    ):
        try:
            served = Console(process.stdout)
            until(seen.exists)
            url = seen.read_text().strip()
            page = Path(urlsplit(url).path)
            assert "token" not in url
            assert (page.parent, page.stat().st_mode & 0o777) == (tmp_path, 0o600)
            assert f"url={served.address}" in page.read_text()
            served.enter()
            assert not page.exists()
        finally:
            stay.unlink()
            process.terminate()


def test_deletion_can_be_undone_from_a_new_session_of_the_same_browser(member: Member, client: BlockingClient) -> None:
    with console(member.endpoint, "--write") as served:
        client.put("k", "1")
        deletion = served.delete("k")[1]
        earlier = served.cookie
        served.address = served.next_address()
        served.enter()
        assert served.cookie != earlier
        assert bring_back(served, deletion)[1]["written"] == 1


def test_cache_control_forbids_caching_api_responses_and_revalidates_static_files(served: Console) -> None:
    kept = {
        path: served.send("GET", path)[1]["cache-control"] for path in ("/", "/main.js", "/api/session", "/api/none")
    }
    assert kept == {"/": "no-cache", "/main.js": "no-cache", "/api/session": "no-store", "/api/none": "no-store"}


def test_preview_explains_why_the_edited_key_no_longer_exists(served: Console, client: BlockingClient) -> None:
    lease = client.lease_grant(100).ID
    leased = client.put("/service", "", lease=lease).header.revision
    other = client.put("/other", "").header.revision
    client.lease_revoke(lease)
    client.delete("/other")
    for key, seen, problem in (
        ("/service", leased, "its lease expired"),
        ("/other", other, "another client has deleted"),
    ):
        response = served.post("preview", key=key, text="mine", mod=seen)[1]
        assert (response["mod"], problem in response["problem"]) == (0, True)


def test_sign_in_fails_if_authentication_is_disabled(served: Console) -> None:
    status, response = served.post("sign-in", user="nobody-has-this-name", password="x")
    assert (status, "authentication is not enabled" in response["error"]) == (502, True)
    assert served.get("session")["user"] == ""


def test_tls_error_during_sign_in_is_reported_as_502() -> None:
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


def test_earlier_value_of_a_key_can_be_restored(served: Console, client: BlockingClient) -> None:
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


@pytest.mark.tier("ci")
def test_users_see_what_the_cluster_permits_them_to_read(member: Member, client: BlockingClient) -> None:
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
            status, _, response = served.send("GET", "/api/level?in=")
            assert (status, response["denied"]) == (403, True)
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
            result = served.get("users")
            assert result["users"] == [{"name": "ada", "roles": ["app"]}, {"name": "root", "roles": ["root"]}]
            permission = {"kind": "read", "scope": "prefix", "key": "/app/", "end": "/app0"}
            assert result["roles"][0] == {"name": "app", "permissions": [permission]}
            deletion = served.delete("/other/y")[1]
            assert served.post("sign-in", user="ada", password="a")[0] == 200
            assert served.get("deletions") == []
            assert served.post("bring-back", id=deletion["id"])[0] == 410
            assert served.post("sign-in", user="root", password="r")[0] == 200
            assert [each["key"] for each in served.get("deletions")] == ["/other/y"]
            assert bring_back(served, deletion)[1]["written"] == 1
    finally:
        with BlockingClient(member.endpoint, user="root", password="r") as root:
            root.auth_disable()
            for user in root.users():
                root.user_delete(user)
            root.role_delete("app")


def test_scripts_have_no_import_cycle() -> None:
    """The router's import of a page has no fixed name, and does not count."""
    files = (Path(__file__).parents[3] / "src/quorate/console/static").glob("*.js")
    imports = {path.name: re.findall(r'"\./(\w+\.js)"', path.read_text()) for path in files}
    assert "editor.js" in imports["value.js"]
    TopologicalSorter(imports).prepare()
