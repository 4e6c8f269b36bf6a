"""In Chromium: a console with one endpoint goes on when members stop."""

import asyncio
import signal
import subprocess
import threading
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from quorate.client import BlockingClient, TlsOptions
from quorate.console import browse
from quorate.console.fallback import Fallback
from quorate.ops.probe.access import Access
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import DIALOG, TEXT, enter_password, open_session, shows
from tests.e2e.console.serving import Console, console
from tests.support.certificates import Authority
from tests.support.cluster import Cluster, cluster
from tests.support.oracle import Member, environment, quorate_command, upstream_binary
from tests.support.ports import free_port
from tests.support.tls_members import TlsCluster
from tests.support.waiting import pause, until

BANNER = "document.querySelector('.outage').innerText"
# Records each verdict that the Overview shows below a banner.
WATCH_VERDICTS = f"""window.verdicts = new Set(); new MutationObserver(
    () => {BANNER} && verdicts.add(document.querySelector('h1')?.textContent)
).observe(document.body, {{subtree: true, childList: true}})"""


def wait_for_members(served: Console) -> None:
    until(lambda: [each["error"] for each in served.get("pulse")["members"]] == ["", "", ""], 60)


def check_pages_without_the_first_member(browser: Browser, made: Cluster, served: Console) -> None:
    wait_for_members(served)
    assert served.post("save", key="/k", text="before", mod=0)[0] == 200
    open_session(browser, served)
    browser.until("document.querySelector('h1').textContent.endsWith('found')", 60)
    browser.run(WATCH_VERDICTS)
    made.members[0].kill()
    shows(browser, "1 member down: m1", where=BANNER)
    shows(browser, "quorate doctor --explain members-down")
    assert "No problems found" not in browser.run("[...verdicts]")
    pages = {
        "keys?key=/k": "before",
        "space": "in 1 key",
        "leases": "No leases",
        "users": "No users",
        "live": "Waiting for",
    }
    if made.members[1].kind == "quorate":
        pages = {"clients": "open connection", "audit": "The audit log is off", **pages}
    for fragment, text in pages.items():
        browser.run(f"location.hash = '#/{fragment}'")
        shows(browser, text)
    assert served.post("save", key="/after", text="", mod=0)[0] == 200
    shows(browser, "/after")
    assert browser.problems == []


@pytest.mark.process
@pytest.mark.parametrize(
    "kind",
    [pytest.param("quorate", marks=pytest.mark.tier("ci")), pytest.param("3.7", marks=pytest.mark.tier("release"))],
)
def test_pages_work_after_the_only_endpoint_has_stopped(browser: Browser, kind: str) -> None:
    with cluster([kind] * 3) as made, console(made.members[0].endpoint, "--write") as served:
        check_pages_without_the_first_member(browser, made, served)


@pytest.mark.process
@pytest.mark.tier("release")
def test_pages_go_on_with_client_certificates(browser: Browser, tmp_path: Path) -> None:
    authority = Authority(tmp_path / "pki")
    made = TlsCluster(
        ["quorate", "3.7", "quorate"], authority, authority.issue("server"), authority.issue("client"), []
    )
    flags = [f"--cacert={authority.cert}", f"--cert={made.client.cert}", f"--key={made.client.key}", "--write"]
    try:
        with console(made.start().members[0].url, *flags) as served:
            check_pages_without_the_first_member(browser, made, served)
    finally:
        made.close()


@pytest.mark.process
@pytest.mark.tier("ci")
def test_without_quorum_values_are_marked_as_stale_until_it_returns(browser: Browser) -> None:
    with (
        cluster(["quorate"] * 3, ["--bcrypt-cost=4"]) as made,
        console(made.members[0].endpoint, "--user=root:word") as served,
    ):
        with BlockingClient(made.members[0].endpoint, timeout_s=30) as client:
            client.put("/app/k", "one", lease=client.lease_grant(600).ID)
            client.put("/app/k", "two", lease=client.lease_grant(600).ID)
            client.user_add("root", "word")
            client.user_grant_role("root", "root")
            client.auth_enable()
        until(lambda: served.get("value?key=/app/k")["sure"])  # a login needs quorum
        for member in made.members[1:]:
            member.kill()
        open_session(browser, served)
        for fragment, text in {"in=/app/": "1 key under", "key=/app/k&past=1": "-one", "key=/app/k": "two"}.items():
            browser.run(f"location.hash = '#/keys?{fragment}'")
            shows(browser, text, "Read without quorum, so this may be stale", "No response from a quorum")
        made.members[1].start()
        browser.until(f"!{TEXT}.includes('quorum') && {TEXT}.includes('lease expires')", 60)


@pytest.mark.parametrize(
    ("given", "kept"),
    [
        ("https://a:1", ["https://b:1"]),
        ("http://127.0.0.1:1", ["http://localhost:2"]),
        ("http://a:1", ["http://localhost:2", "http://c:1"]),
    ],
)
def test_password_goes_to_other_members_no_less_safely_than_to_the_given_one(given: str, kept: list[str]) -> None:
    access = Access([given], TlsOptions() if "https" in given else None, user="ada", password="word")
    for _ in range(2):  # the members that were added do not relax the rule
        access = access.with_members(["https://b:1", "http://localhost:2", "http://c:1"])
        assert access.endpoints == [given, *kept]
    assert [each.tls for each in access.client().channel.targets] == ["https" in each for each in access.endpoints]


@pytest.mark.process
@pytest.mark.tier("release")
def test_writes_go_only_to_the_cluster_of_the_given_endpoint() -> None:
    def status_of_save(key: str) -> int:
        return served.post("save", key=key, text="", mod=0)[0]

    with cluster(["quorate"] * 3) as made, console(made.members[0].endpoint, "--write") as served:
        wait_for_members(served)
        given, second, third = made.members
        given.kill()
        until(lambda: served.send("GET", "/api/value?key=/k")[0] == 200, 60)
        with closing(Member("quorate", name="other")) as other, BlockingClient(given.endpoint) as client:
            other.client_port = given.client_port  # as when a port-forward moves
            other.start()
            client.put("/k", "other")
            until(lambda: served.get("value?key=/k").get("text") == "other\n", 60)
            assert (status_of_save("/new"), bool(client.get("/new"))) == (200, True)
        second.kill()
        third.kill()
        with closing(Member("quorate", name="unrelated")) as other, BlockingClient(third.endpoint) as client:
            other.client_port = third.client_port
            other.start()
            assert (status_of_save("/new"), client.get("/new")) == (502, None)


@pytest.mark.process
@pytest.mark.tier("ci")
def test_members_behind_a_proxy_are_not_used(member: Member) -> None:
    """With an empty --advertise-client-url, a proxy forwards the member list."""
    proxy = f"127.0.0.1:{free_port()}"
    flags = [f"--endpoints={member.endpoint}", f"--listen-addr={proxy}", "--advertise-client-url=", "--namespace=/a"]
    command = [*(quorate_command() if member.kind == "quorate" else [upstream_binary("etcd")]), "grpc-proxy", "start"]

    def members_known_from(endpoint: str) -> list[str]:
        fallback = Fallback()
        asyncio.run(fallback.choose(Access([endpoint]), {endpoint: 7, "other:1": 7}))
        return fallback.members

    with subprocess.Popen([*command, *flags], env=environment(), stderr=subprocess.DEVNULL) as process:
        try:
            with BlockingClient(proxy, timeout_s=60) as client:
                client.get("k")
            assert members_known_from(proxy) == []
        finally:
            process.kill()
    assert members_known_from(member.endpoint) == [member.endpoint, "other:1"]


@pytest.mark.process
@pytest.mark.tier("release")
def test_user_can_sign_out_and_in_after_the_only_endpoint_has_stopped(browser: Browser) -> None:
    with cluster(["quorate"] * 3, ["--bcrypt-cost=4"]) as made, BlockingClient(made.members[1].endpoint) as client:
        client.put("/k", "its value")
        client.user_add("root", "word")
        client.user_grant_role("root", "root")
        client.auth_enable()
        with console(made.members[0].endpoint) as served:
            open_session(browser, served)
            enter_password(browser, "root", "word")
            shows(browser, "tolerates 1 member failure")
            made.members[0].kill()
            shows(browser, "1 member down: m1", where=BANNER)
            browser.click("Sign out")
            shows(browser, "requires authentication", where=DIALOG)
            enter_password(browser, "root", "word")
            browser.run("location.hash = '#/keys?key=/k'")
            shows(browser, "its value")


@pytest.mark.process
@pytest.mark.tier("release")
def test_value_from_a_lagging_member_is_current_if_it_is_not_marked() -> None:
    with cluster(["quorate"] * 3) as made, BlockingClient(made.leader().endpoint, timeout_s=30) as client:
        follower = made.followers()[0]
        with console(follower.endpoint) as served:
            served.get("value?key=/k")
            for number in range(3):
                pause(follower.process.pid)
                try:
                    client.put("/k", str(number))
                finally:
                    threading.Timer(0.3, follower.process.send_signal, [signal.SIGCONT]).start()
                found = served.get("value?key=/k")
                assert found.get("text") == f"{number}\n" or not found["sure"]


def test_tunnel_that_closes_each_connection_counts_as_stopped() -> None:
    async def work() -> list[str] | None:
        async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as tunnel:
            given = f"127.0.0.1:{tunnel.sockets[0].getsockname()[1]}"
            fallback, access = Fallback(), Access([given])
            assert await fallback.choose(access, {given: 7, "other:1": 7}) is None
            return await fallback.choose(access, {"other:1": 7})

    assert asyncio.run(work()) == ["other:1"]


@pytest.mark.parametrize(("delay_s", "confirmed"), [(0.0, False), (0.9, True)])
def test_slow_network_is_not_taken_for_lost_quorum(
    monkeypatch: pytest.MonkeyPatch, delay_s: float, confirmed: bool
) -> None:
    monkeypatch.setattr(browse, "from_quorum", AsyncMock(return_value=(None, False)))
    monkeypatch.setattr(browse, "time", SimpleNamespace(monotonic=iter([0, delay_s]).__next__))
    assert asyncio.run(browse.has_quorum(AsyncMock())) is confirmed
