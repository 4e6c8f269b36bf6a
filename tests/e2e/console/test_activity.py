"""Tests the console's Clients and Audit pages, and the autopilot section of its Overview page."""

import asyncio
import json
import shlex
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from quorate.client import BlockingClient, EtcdError
from quorate.client.ops import delete, put
from quorate.console import audit
from quorate.console.audit import PAGE
from quorate.console.health import Health
from quorate.ops.probe.access import Access
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import FITS, HTML, TEXT, navigate, open_session, sign_in
from tests.e2e.console.serving import Console, console
from tests.e2e.ops.archives import QUORATE
from tests.support.cluster import cluster
from tests.support.oracle import Member, run, running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

ROWS = "[...document.querySelectorAll('.records tbody tr')].map(row => [...row.cells].map(cell => cell.innerText))"
TABLE_OVERFLOW = "(box => box.scrollWidth - box.clientWidth)(document.querySelector('.wide:has(.records)'))"
ALL_SLOW = ["--warning-apply-duration=1ns", "--warning-unary-request-duration=1ns"]
# A user name that is hard to display safely: it is long, and contains HTML and a right-to-left override. This user may
# read and write the prefixes /app/ and /log/.
EVE = f"-{HTML}\u202e'{'e' * 200}"
EVE_SHOWN = EVE.replace("\u202e", r"\u{202e}")


@pytest.fixture(scope="module")
def active(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    """A member with autopilot, an audit log and authentication, on which every request counts as slow."""
    log = tmp_path_factory.mktemp("audit") / "audit.log"
    flags = ["--autopilot", f"--audit-log={log}", "--bcrypt-cost=4", *ALL_SLOW]
    with running("quorate", flags=flags) as member:
        with BlockingClient(member.endpoint) as client:
            client.role_add("app")
            # The prefix /log/ is reserved for the test that counts audit records, so other tests cannot alter the
            # count.
            for prefix in ("/app/", "/log/"):
                client.role_grant("app", "readwrite", prefix, prefix=True)
            for user, role in (("root", "root"), (EVE, "app")):
                client.user_add(user, "word")
                client.user_grant_role(user, role)
            client.auth_enable()
        yield member


@pytest.fixture(scope="module")
def served(active: Member) -> Iterator[Console]:
    with console(active.endpoint, "--user=root:word") as served:
        yield served


@pytest.fixture
def page(browser: Browser, served: Console) -> Iterator[Browser]:
    """A browser with a new console session, signed in as root. The test fails if a page logs an error."""
    open_session(browser, served)
    yield browser
    assert browser.problems == []


def client_of(member: Member, user: str) -> BlockingClient:
    return BlockingClient(member.endpoint, user=user, password="word")


def check_layout(page: Browser) -> None:
    """Check that HTML in names is not rendered, and that the page fits small windows and a phone screen."""
    assert page.run("document.querySelectorAll('main img').length") == 0
    try:
        for width in (1200, 1000):
            page.size(width, 800)
            assert page.run(TABLE_OVERFLOW) == 0, width
        page.size(360, 700)
        assert page.run(FITS)
        assert page.run("[...document.querySelectorAll('.wide:has(.records)')].every(each => each.scrollWidth < 360)")
    finally:
        page.size(1280, 800)


def search(page: Browser, **fields: str) -> None:
    for name, value in fields.items():
        page.run(f"document.querySelector('[name={name}]').value = {json.dumps(value)}")
    before = page.run("location.hash")
    page.click("Search")
    page.until(f"location.hash !== {json.dumps(before)}")


def test_refreshing_does_not_log_in_again(active: Member) -> None:
    """If the console logged in on every page refresh, it would fill the audit log with its own logins."""

    async def work() -> None:
        health = Health(Access([active.endpoint], user=EVE, password="word"))
        root = Access([active.endpoint], user="root", password="word")

        async def refresh() -> object:
            await audit.page(health.pool(), {"key": b"/app/"})
            await health.autopilot()
            return (await audit.page(root, {"user": EVE.encode(), "method": b"Authenticate"}))["rows"]

        try:
            logins = await refresh()
            assert logins
            assert await refresh() == logins
        finally:
            await health.close()

    asyncio.run(work())


@pytest.mark.tier("release")
def test_audit_page_opens_from_a_key_and_supports_filters_and_paging(page: Browser, active: Member) -> None:
    key = f"/log/{HTML}"
    with client_of(active, "root") as root, client_of(active, EVE) as eve:
        root.txn([], [put(f"/many/{number}", "") for number in range(PAGE + 5)])
        root.put(key, "")
        eve.put("/log/other", "")
        revision = eve.delete("/log/", prefix=True).header.revision
    navigate(page, "#/keys?in=/log/")
    page.click("Audit log")
    rows = page.until(f"{ROWS}.length === 3 && {ROWS}")
    assert [rows[0][1], *rows[0][3:]] == [str(revision), "DeleteRange", "delete /log/… (2 keys)", "ok", "m1"]
    assert rows[0][2].startswith(f"{EVE_SHOWN}\n127.0.0.1:")
    assert rows[2][4] == f"put {key}"
    check_layout(page)
    page.click(key)
    page.click("Audit log")
    page.until(f"{ROWS}.map(row => row[3]).join() === 'DeleteRange,Put'")
    search(page, user=EVE)
    page.until(f"{ROWS}.map(row => row[3]).join() === 'DeleteRange'")
    page.click("Copy command")
    command = page.until("document.querySelector('output code')?.textContent")
    done = run("bash", "-c", f"{shlex.join(QUORATE)} --password=word -w json {command.removeprefix('quorate')}")
    assert done.returncode == 0, (command, done.stderr)
    assert [each["revision"] for each in json.loads(done.stdout)["records"]] == [revision]
    search(page, method="Put")
    page.until(f"{TEXT}.includes('No record in the retained log matches')")
    search(page, key="", user="", method="Txn")
    first = page.until(f"{ROWS}.length === {PAGE} && {ROWS}")
    page.click("Older")
    rest = page.until(f"{ROWS}.length === 5 && {ROWS}")
    assert len({row[4] for row in first + rest}) == PAGE + 5


@pytest.mark.tier("release")
def test_clients_page_shows_list_requests_and_slow_requests(page: Browser, active: Member) -> None:
    with client_of(active, EVE) as eve:
        eve.put(f"/app/{HTML}/big", "x" * 200_000)
        time.sleep(1)  # The member keeps 20 slow requests per second, and earlier requests may have used them up.
        eve.range(f"/app/{HTML}/", prefix=True)
        navigate(page, "#/clients?order=lists")
        row = page.until(f"{ROWS}[0]")
        assert row[0].startswith(f"{EVE_SHOWN}\n127.0.0.1:")
        assert row[-1] == f"Listed /app/{HTML}/… 1 time in the last minute, 200 kB"
        check_layout(page)
        page.click("Slow requests")
        row = page.until(f"{ROWS}.find(row => row[3].startsWith('200 kB sent'))")
        assert row[2].split("\n") == ["KV/Range", f"/app/{HTML}/…"]
        assert "apply " in row[-1]
        check_layout(page)
        eve.delete("/app/", prefix=True)


def test_pages_respect_the_permissions_of_the_signed_in_user(page: Browser, active: Member) -> None:
    with client_of(active, "root") as root:
        lease = root.lease_grant(600).ID
        root.put("/secret", "", lease=lease)
        root.put("/app/own", "")
    sign_in(page, EVE)
    for fragment, text in {
        "clients": "Only users with the root role can see clients",
        "audit": "Only users with the root role can see all records",
        "clients?slow=1": "Only users with the root role can see clients",
        "audit?key=/secret": "only the records of keys that you may read",
        "audit?key=/app/&prefix=1": "put /app/own",
        "leases": "Listing leases requires permission",
        f"leases?id={lease:x}": "You may not read all of its keys",
        "overview": "Only users with the root role can see its actions",
        "space?in=/other/": "only if you may read all of its keys",
        "space": "Only users who may read all keys",
    }.items():
        page.run(f"location.hash = '#/{fragment}'")
        assert "/secret" not in page.until(f"{TEXT}.includes({text!r}) && {TEXT}"), fragment
    page.click("/app/")
    page.until(f"{TEXT}.startsWith('Space /app/') && / in \\d+ keys?/.test({TEXT})")


def test_overview_shows_autopilot_actions_and_warnings(browser: Browser) -> None:
    """This test starts its own member, because it fills the database up to the storage quota."""
    page, flags = browser, ["--autopilot", "--quota-backend-bytes=8000000"]
    with (
        running("quorate", flags=flags) as member,
        console(member.endpoint) as served,
        BlockingClient(member.endpoint) as root,
    ):
        open_session(page, served)
        for _ in range(4):
            revision = root.put("/rewritten", "x" * 500_000).header.revision
        root.compact(revision, physical=True)
        page.until(f"{ROWS}.some(row => row.slice(1, 4).join() === 'Defragment,m1,done')", 60)
        check_layout(page)
        unwritten = [f"/live/{number}" for number in range(12)]

        def warns_after_more_puts():
            # Free pages can make the file reach the quota early. The puts then continue after autopilot's repair.
            with suppress(EtcdError):
                while unwritten:
                    root.put(unwritten[-1], "x" * 500_000)
                    unwritten.pop()
            return page.run("document.querySelector('.findings')?.innerText.match(/Autopilot: .*\\/live\\//)")

        until(warns_after_more_puts, 60, lambda: page.run("document.body.innerText"))
        assert page.problems == []
        page.open("about:blank")


@pytest.mark.parametrize(
    "path", ["audit?older=[]", "audit?older=x", "audit?method=x", "audit?user=%FF", "clients?order=x", "leases?from=x"]
)
def test_invalid_query_parameter_returns_400(served: Console, path: str) -> None:
    assert served.send("GET", f"/api/{path}")[0] == 400


@pytest.mark.tier("release")
def test_audit_and_clients_pages_name_the_members_whose_data_is_missing(browser: Browser, tmp_path: Path) -> None:
    with cluster(["quorate", "3.7", "quorate"]) as made:
        first, _, third = made.members
        first.stop()
        first.flags.append(f"--audit-log={tmp_path / 'audit.log'}")
        first.start()
        made.puts(first, ["/k"])
        third.kill()
        with console(first.endpoint) as served:
            browser.open(served.next_address())
            browser.until(f"location.port === '{served.port}' && document.querySelector('nav')")
            for fragment in ("audit", "clients"):
                navigate(browser, f"#/{fragment}")
                text = browser.until(f"{ROWS}.length && {TEXT}", 60)
                assert "Not included: m2 (upstream etcd" in text
                assert "No response from m3: " in text


def test_audit_filter_for_puts_finds_those_of_transactions(page: Browser, active: Member) -> None:
    with BlockingClient(active.endpoint, user="root", password="word") as client:
        client.put("/puts/plain", "")
        client.txn([], [put("/puts/txn", ""), delete("/puts/plain")])
    navigate(page, "#/audit?key=/puts/&prefix=1&method=Put")
    rows = page.until(f"{ROWS}.length && {ROWS}")
    assert [row[3:5] for row in rows] == [["Txn", "put /puts/txn"], ["Put", "put /puts/plain"]]
