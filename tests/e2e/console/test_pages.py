"""The console's pages in a headless Chromium, before our member and a real one."""

from __future__ import annotations

import json
import signal
import webbrowser
from pathlib import Path
from queue import Queue

import pytest

from quorate.cli.quorate.console import show
from quorate.client import BlockingClient
from quorate.client.ops import put
from tests.e2e.cluster.harness import NOWHERE, cluster
from tests.e2e.console.browser import Browser
from tests.e2e.console.kubernetes import objects
from tests.e2e.console.serving import ON_DEMAND, console
from tests.support.oracle import Member, free_port, running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.long]

HTML = "<img src=x onerror=document.title='hurt'>"
TEXT = "document.querySelector('main').innerText"


def at(page: Browser, place: str) -> None:
    """Go to a place in the console, as a link from elsewhere does."""
    address = page.run("location.origin")
    page.open("about:blank")
    page.open(f"{address}/{place}")
    page.until("document.querySelector('nav')")


def edit(page: Browser, key: str) -> None:
    """Open a key's editor."""
    at(page, f"#/keys?key={key}")
    page.click("Edit")
    page.until("document.activeElement.matches('textarea')")


def test_a_browser_without_a_session_gets_instructions(browser: Browser, member: Member) -> None:
    with console(member.endpoint) as other:
        browser.open(f"http://127.0.0.1:{other.port}/#/keys")
        browser.until("document.body.innerText.includes('Not signed in')")
        browser.open(other.next_address())
        browser.until("document.querySelector('main h1')")
        assert browser.run("location.search") == ""
        assert "read-only" in browser.run("document.querySelector('nav').innerText")


def test_the_file_that_is_opened_leads_in(
    browser: Browser, member: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened: Queue[str] = Queue()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(webbrowser, "open", opened.put)
    with console(member.endpoint) as served:
        show(served.next_address())
        browser.open(opened.get())
        browser.until("document.querySelector('main h1')")


def test_a_page_asks_no_later_console_at_its_address(browser: Browser) -> None:
    """Which may show another cluster; and an open question is not for it."""
    where = "document.querySelector('.where').textContent"
    with running("quorate") as old, running("quorate") as new, BlockingClient(new.endpoint) as client:
        listen = f"--listen=127.0.0.1:{free_port()}"
        with console(old.endpoint, "--write", listen) as served, BlockingClient(old.endpoint) as other:
            for each in (client, other, other):
                each.put("/d/1", "")
            browser.open(served.next_address())
            browser.until("document.querySelector('nav')")
            browser.run("location.hash = '#/keys?in=/d/'")
            browser.click("Delete all")
            browser.until("document.querySelector('dialog')")
            entered = browser.run("localStorage.entry")
            browser.open_beside(served.next_address())  # the same console goes on
            browser.until(f"localStorage.entry !== {entered!r}")
            browser.run("document.querySelector('dialog').close()")
            browser.click("Delete all")
            browser.until("document.querySelector('dialog')")
            entered = browser.run("localStorage.entry")
        with console(new.endpoint, "--write", listen) as served:
            browser.open_beside(served.next_address())
            browser.until(f"localStorage.entry !== {entered!r}")
            browser.click("Delete")
            browser.until(f"{where} === {new.endpoint.removeprefix('http://')!r}")
            browser.until("document.querySelector('page-overview')")
            assert client.get("/d/1") is not None


def test_the_overview_says_how_the_cluster_is(page: Browser) -> None:
    at(page, "#/overview")
    page.until(f"{TEXT}.includes('No problems found')")
    page.until(f"{TEXT}.includes('Database in use')")
    assert "1 member" in page.run(TEXT)


def test_charts_have_axes_and_hovering_moves_nothing(page: Browser) -> None:
    at(page, "#/overview")
    database = "document.querySelector('svg[aria-label=\"Database in use\"]')"
    page.until(database)
    assert page.run(f"[...{database}.querySelectorAll('text.y')].map(each => each.textContent)")[::4] == [
        "0 B",
        "2.0 GB",
    ]
    assert page.run(f"{database}.querySelectorAll('text.x').length") == 3
    legend = page.run(f"[...{database}.closest('figure').lastChild.children].map(each => each.textContent)")
    assert legend == ["m1", "file size", "quota 2.1 GB"]
    parts = f"[{database}, ...{database}.querySelectorAll('.quota, path')]"
    top, quota, used = page.run(f"{parts}.map(each => each.getBoundingClientRect().y)")[:3]
    assert top < quota < top + 15 < top + 90 < used  # a nearly empty database does not look full
    page.until(f"{TEXT}.includes('No problems found')")
    try:
        for width in (1280, 360):
            page.size(width, 2400)
            x, y = page.run(f"(box => [box.x + 20, box.y + 20])({database}.getBoundingClientRect())")
            # Measure before and after one event, because a new sample may change the page at any other time.
            page.run("""{
                const parts = () => [...document.querySelectorAll('figure, figcaption > *, .plot, .facts > *, table')];
                const measure = () => measured.push(parts().map(each => each.getBoundingClientRect().toJSON()));
                window.measured = [];
                for (const capture of [true, false]) addEventListener('pointermove', measure, {capture, once: true});
            }""")
            page.hover(x, y)
            before, after = page.until("measured.length === 2 && measured")
            assert before == after
            tip = f"{database}.nextElementSibling"
            assert "m1: " in page.until(f"{tip}.checkVisibility() && {tip}.innerText")
            page.hover(0, 0)
    finally:
        page.size(1280, 800)


def test_first_load_needs_no_on_demand_file(page: Browser) -> None:
    at(page, "#/overview")
    page.until(f"{TEXT}.includes('No problems found') && document.querySelector('.plot')")
    assert page.run("document.querySelector('section .note').textContent").startswith(("Off.", "Upstream etcd has no"))
    loaded = page.run("performance.getEntriesByType('resource').map(each => each.name)")
    assert {Path(name).stem for name in loaded if name.endswith((".js", ".css"))}.isdisjoint(ON_DEMAND)


def test_pages_without_their_feature_say_why(page: Browser, member: Member) -> None:
    for place, text in {"audit": "The audit log is off", "clients": "open connection"}.items():
        at(page, f"#/{place}")
        page.until(f"{TEXT}.includes({text if member.kind == 'quorate' else 'This page needs Quorate members'!r})")


def test_a_finding_shows_its_check_and_runbook_command(browser: Browser) -> None:
    with cluster(["quorate"] * 3) as made, console(made.members[0].endpoint) as served:
        made.members[2].kill()
        browser.open(served.next_address())
        check = browser.until("document.querySelector('.findings .check code')?.textContent", 60)
        assert check in [each["check"] for each in served.get("findings")["findings"]]
        assert f"quorate doctor --explain {check}" in browser.run(TEXT)


def test_every_page_names_dead_members_and_lost_quorum(browser: Browser) -> None:
    banner = "document.querySelector('.outage').innerText"
    with cluster(["quorate"] * 3) as made:
        survivor, second, third = made.members
        with BlockingClient(survivor.endpoint) as client:
            ids = {each.name: f"{each.ID:x}" for each in client.members()}
        third.kill()
        with console(survivor.endpoint) as served:
            browser.open(served.next_address())
            browser.until(f"{banner}.includes('1 member down: m3 (ID {ids['m3']})')", 60)
            for place in browser.run("[...document.querySelectorAll('nav a:not(.brand)')].map(each => each.hash)"):
                browser.run(f"location.hash = {place!r}")
                browser.until(f"document.querySelector('page-{place[2:]}')")
                nav, note, main = browser.run(
                    "[...document.body.children].map(each => each.getBoundingClientRect().toJSON())"
                )[:3]
                assert nav["right"] <= note["left"] == main["left"], place
                assert 0 == note["top"] < note["bottom"] <= main["top"], place
        second.kill()
        survivor.kill()
        survivor.start(wait=False)  # without quorum
        with BlockingClient(survivor.endpoint) as client:
            client.status(timeout_s=60)
        with console(survivor.endpoint) as served:
            browser.open(served.next_address())
            text = browser.until(f"{banner}.includes('Quorum lost: 1 of 3 members up') && {banner}", 60)
            assert all(each in text for each in (ids["m2"], ids["m3"], "Start the other members", "quorate recover"))


def test_a_key_is_found_in_the_tree_by_keyboard(page: Browser, client: BlockingClient) -> None:
    for key, value in objects(pods=8):
        client.put(key, value)
    at(page, "#/keys")
    page.until(f"{TEXT}.includes('deployments/')")  # the only first level is open
    page.press("/")
    for name in ("/registry/", "configmaps/", "deployments/"):
        page.press("ArrowDown")
        assert page.run("document.activeElement.textContent") == name
    page.press("ArrowRight")
    page.until(f"{TEXT}.includes('checkout')")  # what is alone in its level is opened, too
    for name in ("shop/", "cart"):
        page.press("ArrowRight")
        assert page.run("document.activeElement.textContent") == name
    page.press("Enter")
    page.until(f"{TEXT}.includes('kind: Deployment')")
    assert page.run("location.hash") == "#/keys?key=/registry/deployments/shop/cart"
    assert "only-in-a-picture" not in page.run(TEXT)
    page.click("Show secrets")
    page.until(f"{TEXT}.includes('only-in-a-picture')")


def test_a_link_leads_to_a_key(page: Browser, client: BlockingClient) -> None:
    client.put("/a/b/c", "here")
    client.put("/a/x", "")
    at(page, "#/keys?key=/a/b/c")
    page.until(f"{TEXT}.includes('here')")
    assert page.until("document.querySelector('.tree [aria-selected]')?.textContent") == "c"


def test_a_search_finds_names(page: Browser, client: BlockingClient) -> None:
    for number in range(30):
        client.put(f"/shop/{number}/Cart", "")
    client.put("/shop/7/mail", "")
    at(page, "#/keys")
    page.until("document.querySelector('[role=treeitem]')")
    page.press("/")
    page.type("cart")
    page.until(f"{TEXT}.includes('30 keys found, 31 searched')")
    page.run("document.activeElement.value = ''")
    page.type("/shop/7/m")
    page.until(f"{TEXT}.includes('/shop/7/mail') && !{TEXT}.includes('Cart')")


def test_keys_and_values_full_of_html_stay_text(page: Browser, client: BlockingClient) -> None:
    key = f"/{HTML}/{HTML}"
    client.put(key, HTML)
    client.put(b"/\xff\x00", b"\x00")
    for place in ("keys", "space", "live"):
        at(page, f"#/{place}")
        page.until("document.querySelector('main h1, main .tree a')")
    page.until(f"{TEXT}.includes('Waiting for changes')")
    client.put(key, f"{HTML}{HTML}")
    page.until(f"{TEXT}.includes({HTML!r})")
    at(page, "#/keys")
    page.click(HTML[:0] + f"/{HTML}/")
    page.click(HTML)
    page.until(f"document.querySelector('pre')?.textContent.includes({HTML!r})")
    page.click("History")
    page.until("document.querySelector('.history')")
    page.click(r"/\xff\u{0}")
    page.until(f"{TEXT}.includes('00000000: 00')")
    assert page.run("document.querySelectorAll('main img').length") == 0
    assert page.run("document.title") == "Keys · etcd console"


def test_a_write_with_a_conflict(page: Browser, client: BlockingClient) -> None:
    client.put("/k", "old")
    edit(page, "/k")
    page.run("document.activeElement.select()")
    page.type("mine")
    client.put("/k", "theirs")
    page.click("Review changes")
    page.until("document.querySelector('dialog').innerText.includes('Another client has modified this key')")
    assert page.run("document.querySelector('dialog .diff').textContent").split() == ["-theirs", "+mine"]
    client.put("/k", "theirs again")
    page.click("Save")
    page.until("document.querySelector('dialog .diff').textContent.includes('theirs again')")
    assert client.range("/k").kvs[0].value == b"theirs again"
    page.click("Save")
    page.until(f"!document.querySelector('dialog') && {TEXT}.includes('mine')")
    assert client.range("/k").kvs[0].value == b"mine"


def test_a_double_click_changes_nothing_that_was_not_looked_at(page: Browser, client: BlockingClient) -> None:
    client.put("/k", "1\n" * 9)
    edit(page, "/k")
    page.run("document.activeElement.value = '2\\n'.repeat(9)")
    page.double_click("Review changes")
    page.until("document.querySelector('dialog .diff')")
    assert client.range("/k").kvs[0].value == b"1\n" * 9
    page.run("document.querySelector('dialog').close()")
    client.put("/d/1", "")
    at(page, "#/keys?in=/d/")
    page.click("Delete all")
    page.until("document.querySelector('dialog')")
    client.put("/d/1", "new")
    page.double_click("Delete")
    page.until("document.querySelector('dialog .problem')")
    assert client.range("/d/1").kvs
    page.run("document.querySelector('dialog').close()")


def test_what_is_saved_was_shown(page: Browser, client: BlockingClient) -> None:
    """Nothing can be typed while the difference is on its way."""
    client.put("/k", "3")
    edit(page, "/k")
    page.run("document.activeElement.value = '4'")
    page.run("""(send => {
        fetch = (url, how) => how.body ? new Promise(go => { answer = go }).then(() => send(url, how)) : send(url, how)
    })(fetch)""")
    page.click("Review changes")
    page.run("document.querySelector('textarea').focus()")
    page.type("000")
    page.run("answer()")
    page.until("document.querySelector('dialog .diff')")
    assert page.run("document.querySelector('dialog ins').textContent") == "+4\n"
    page.click("Save")
    assert page.run("document.querySelector('dialog .main').parentElement.inert")  # no way back until it is answered
    page.run("answer()")
    page.until("!document.querySelector('dialog')")
    assert client.range("/k").kvs[0].value == b"4"


def test_a_long_name_fits_into_its_editor(page: Browser, client: BlockingClient) -> None:
    name = f"/{'name' * 60}"
    client.put(name, "")
    edit(page, name)
    assert page.run("(box => box.scrollWidth <= box.clientWidth)(document.querySelector('dialog'))")


def test_a_flag_without_a_value(page: Browser, client: BlockingClient) -> None:
    at(page, "#/keys")
    page.click("New key")
    page.until("document.querySelector('dialog input')")
    page.run("document.querySelector('dialog input').value = '/flag'")
    page.press("Enter")
    page.click("Review changes")
    page.until("document.querySelector('dialog').innerText.includes('The value is empty')")
    page.click("Create")
    page.until("!document.querySelector('dialog')")
    assert client.range("/flag").kvs[0].value == b""


def test_a_deletion_is_shown_first_and_undone(page: Browser, client: BlockingClient) -> None:
    for number in range(3):
        client.put(f"/d/{number}", str(number))
    at(page, "#/keys?in=/d/")
    page.click("Delete all")
    page.until("document.querySelector('dialog')?.innerText.includes('Delete 3 keys?')")
    assert "/d/2" in page.run("document.querySelector('dialog').innerText")
    page.click("Delete")
    page.click("Undo")
    page.until("document.body.innerText.includes('Restored 3 keys')")
    assert [pair.value for pair in client.range("/d/", prefix=True).kvs] == [b"0", b"1", b"2"]


def test_deletions_can_be_undone_later(page: Browser, client: BlockingClient) -> None:
    lease = client.lease_grant(100).ID
    client.put("/d/lock", "", lease=lease)
    client.put("/d/x", "1")
    at(page, "#/keys?in=/d/")
    page.click("Delete all")
    page.click("Delete")
    page.until("document.querySelector('.toast:popover-open')")
    client.lease_revoke(lease)
    at(page, "#/keys")
    page.click("Deletions")
    page.click("Undo")
    page.until("document.querySelector('dialog')?.innerText.includes('Some keys were not restored')")
    assert page.run("document.querySelector('dialog .keys').innerText") == "/d/lock"
    assert [pair.key for pair in client.range("/d/", prefix=True).kvs] == [b"/d/x"]


def test_what_is_typed_stays(page: Browser, client: BlockingClient) -> None:
    """A click ends outside the editor when text is marked with the mouse."""
    client.put("/k", "old")
    edit(page, "/k")
    page.type("new ")
    page.run("document.querySelector('dialog').click()")
    page.questions.clear()
    for _ in range(3):
        page.press("Escape")
    page.click("✕")
    assert page.questions == 4 * ["Discard your changes?"]
    assert page.run("document.querySelector('dialog textarea')?.value") in ("new old", "oldnew ")
    page.run("document.querySelector('dialog').close()")


def test_a_key_that_went_with_its_lease_while_it_was_edited(page: Browser, client: BlockingClient) -> None:
    lease = client.lease_grant(100).ID
    client.put("/service", "old", lease=lease)
    edit(page, "/service")
    page.type("new ")
    page.click("Review changes")
    page.until("document.querySelector('dialog .diff')")
    client.lease_revoke(lease)
    page.click("Save")
    page.until("document.querySelector('dialog').innerText.includes('its lease expired')")
    assert client.get("/service") is None
    page.click("Create")
    page.until("!document.querySelector('dialog')")
    assert client.get("/service") is not None


def test_a_strange_key_locks_nobody_out(page: Browser) -> None:
    """Any website can lead a browser here."""
    at(page, "#key=x")
    page.until("document.querySelector('main h1')")


def test_a_value_comes_back_although_the_page_is_older_than_the_last_one(page: Browser, client: BlockingClient) -> None:
    client.put("/k", "good")
    at(page, "#/keys?key=/k")
    page.until(f"{TEXT}.includes('good')")
    client.put("/k", "bad")
    page.click("History")
    page.until("document.querySelector('.history ins')")
    client.put("/k", "worse")
    page.click("Restore")
    page.until("document.querySelector('pre')?.textContent === 'worse\\n'")
    assert "Another client has modified" in page.run("document.querySelector('.toast').innerText")
    page.click("History")
    page.until(f"{TEXT}.includes('worse')")
    page.run("[...document.querySelectorAll('.history button')][1].click()")
    page.until("document.querySelector('pre')?.textContent === 'good\\n'")
    assert client.range("/k").kvs[0].value == b"good"


def test_a_deletion_that_was_overtaken_is_shown_anew(page: Browser, client: BlockingClient) -> None:
    client.put("/d/1", "")
    at(page, "#/keys?in=/d/")
    page.click("Delete all")
    page.until("document.querySelector('dialog')?.innerText.includes('Delete 1 key?')")
    client.put("/d/2", "")
    page.click("Delete")
    page.until("document.querySelector('dialog')?.innerText.includes('Delete 2 keys?')")
    assert "Another client has modified" in page.run("document.querySelector('dialog .problem').innerText")
    page.click("Delete")
    page.until("!document.querySelector('dialog')")
    page.until(f"{TEXT}.includes('0 keys under this prefix') || {TEXT}.includes('No keys yet')")


def test_a_deletion_whose_answer_was_lost(browser: Browser) -> None:
    """It happens once the members find each other again, and can be undone."""
    with cluster(["quorate"] * 3) as made, BlockingClient([each.endpoint for each in made.members]) as client:
        ids = {}
        for member in made.members:
            with BlockingClient(member.endpoint) as one:
                ids[one.status().header.member_id] = member
        leader = ids.pop(client.status().leader)
        for number in range(3):
            client.put(f"/d/{number}", "")
        with console(leader.endpoint, "--write") as served:
            browser.open(served.next_address())
            browser.until("document.querySelector('nav')")
            browser.run("location.hash = '#/keys?in=/d/'")
            browser.click("Delete all")
            browser.until("document.querySelector('dialog')")
            for member in ids.values():
                member.process.send_signal(signal.SIGSTOP)
            try:
                browser.click("Delete")
                browser.until("document.querySelector('.toast').innerText.includes('may still have been applied')")
                next(iter(ids.values())).process.send_signal(signal.SIGCONT)  # it can only follow who knows more
                until(lambda: client.range("/d/", prefix=True, count_only=True, timeout_s=30).count == 0)
            finally:
                for member in ids.values():
                    member.process.send_signal(signal.SIGCONT)
            browser.click("Deletions")
            browser.until("document.querySelector('dialog')?.innerText.includes('outcome unknown')")
            browser.click("Undo")
            browser.until("document.querySelector('.toast').innerText.includes('Restored 3 keys')")


def test_a_key_is_named_before_it_is_read(browser: Browser) -> None:
    """What stands beside the tree is what its buttons act on."""
    with running("quorate") as member, BlockingClient(member.endpoint) as client, console(member.endpoint) as served:
        client.put("/a", "value of a")
        client.put("/b", "value of b")
        browser.open(served.next_address())
        browser.until("document.querySelector('nav')")
        browser.run("location.hash = '#/keys?key=/a'")
        browser.until(f"{TEXT}.includes('value of a')")
        member.process.send_signal(signal.SIGSTOP)
        try:
            browser.click("/b")
            browser.until("document.querySelector('key-value').innerText.includes('Loading…')")
            assert browser.run("document.querySelector('key-value h1 b').textContent") == "/b"
        finally:
            member.process.send_signal(signal.SIGCONT)
        browser.until(f"{TEXT}.includes('value of b')")


def test_long_levels_and_long_searches(page: Browser, client: BlockingClient) -> None:
    for start in range(0, 400, 100):
        client.txn([], [put(f"/many/{number:03}/cart", "") for number in range(start, start + 100)])
        client.txn([], [put(f"/flat/{number:03}", "") for number in range(start, start + 100)])
    at(page, "#/keys?key=/flat/350")
    page.until("document.querySelector('.tree [aria-selected]')?.textContent === '350'")
    page.press("/")
    page.type("cart")
    page.click("Continue search")
    page.until(f"{TEXT}.includes('400 keys found, 800 searched')")


def test_a_deep_level_opens_a_few_steps(page: Browser, client: BlockingClient) -> None:
    client.put("/" + "a/" * 30, "")
    at(page, "#/keys")
    page.until("document.querySelector('[role=treeitem]')")
    opened = "document.querySelector('page-keys').ready.then(() => document.querySelectorAll('[role=treeitem]').length)"
    assert 3 < page.run(opened) < 10


def test_empty_lines_belong_to_no_name(page: Browser, client: BlockingClient) -> None:
    """They were looked at again and again, which took the square of their number."""
    found = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x"}, "data": {"a": "b: 1\n\n\nc: 2"}}
    client.put("/k", json.dumps(found))
    at(page, "#/keys?key=/k")
    page.until("document.querySelector('pre i')")
    names = page.run("[...document.querySelectorAll('pre i')].map(each => each.textContent)")
    assert "    c:" in names


def test_a_value_of_many_lines(page: Browser, client: BlockingClient) -> None:
    """A function takes only so many arguments."""
    client.put("/many", "a:\n" * 66_000)
    at(page, "#/keys?key=/many")
    page.until("document.querySelector('key-value pre, key-value .empty')")
    assert page.run("document.querySelectorAll('key-value pre i').length") == 66_000


def test_there_is_no_page_of_that_name(page: Browser) -> None:
    at(page, "#/constructor")
    page.until("document.title === 'Overview · etcd console' && document.querySelector('main h1')")


def test_a_new_key_below_a_name_that_is_no_text(page: Browser, client: BlockingClient) -> None:
    client.put(b"/level\xff/a", "")
    at(page, "#/keys?in=/level%FF/")
    page.click("New key")
    page.until("document.querySelector('dialog input')")
    page.run("document.querySelector('dialog input').value += 'b:c'")
    page.press("Enter")
    page.until("document.activeElement.matches('textarea')")
    page.type("x")
    page.click("Review changes")
    page.click("Create")
    page.until("document.querySelector('.tree [aria-selected]')?.textContent === 'b:c'")
    assert [pair.key for pair in client.range("/level", prefix=True).kvs] == [b"/level\xff/a", b"/level\xff/b:c"]


def test_a_cluster_that_does_not_answer(browser: Browser) -> None:
    """Pages that stay open say so, and so does what was clicked."""
    with running("quorate") as member, console(member.endpoint, "--write") as served:
        browser.open(served.next_address())
        browser.until("document.querySelector('h1')?.innerText === 'No problems found'")
        member.stop()
        browser.until("document.querySelector('h1').innerText === 'Cluster status unknown'", 60)
        browser.run("location.hash = '#/live'")
        browser.until(f"{TEXT}.includes('The cluster is not responding')")
        browser.run("location.hash = '#/keys'")
        browser.click("New key")
        browser.click("Next")
        browser.click("Review changes")
        browser.until("document.querySelector('.toast').checkVisibility()")


def test_keys_that_one_member_alone_tells(browser: Browser) -> None:
    """They may be old."""
    with cluster(["quorate"] * 3) as made, console(made.members[0].endpoint) as served:
        made.puts(made.members[0], ["/a"])
        for member in made.members[1:]:
            member.kill()
        browser.open(served.next_address())
        browser.until("document.querySelector('nav')")
        browser.run("location.hash = '#/keys'")
        browser.until(f"{TEXT}.includes('/a') && {TEXT}.includes('No response from a quorum')")


def test_members_that_others_reach_are_not_down(browser: Browser) -> None:
    """As through `kubectl port-forward` to one of them."""
    with cluster(["quorate"] * 3, [NOWHERE]) as made, console(made.members[0].endpoint) as served:
        browser.open(served.next_address())
        browser.until(f"{TEXT}.includes('tolerates 1 member failure') && {TEXT}.includes('No problems found')")
        browser.run("location.hash = '#/members'")
        browser.until(f"{TEXT}.split('Unreachable from the console').length === 3")
        made.members[2].kill()
        browser.until("document.querySelectorAll('.dot.down').length === 1")


def test_narrow_windows_have_it_all(page: Browser) -> None:
    page.size(360, 700)
    try:
        boxes = page.run("""[...document.querySelectorAll('nav a:not(.brand), nav button')].map(
            each => each.getBoundingClientRect().toJSON()
        )""")
        assert len(boxes) == 10 + 3  # the pages, the user, the theme and the help
        top = page.run("document.querySelector('main').getBoundingClientRect().top")
        for box in boxes:
            assert 0 <= box["left"] < box["right"] <= 360
            assert 0 <= box["top"] < box["bottom"] <= top < 120
    finally:
        page.size(1280, 800)


def test_a_deleted_key_has_its_history(page: Browser, client: BlockingClient) -> None:
    client.put("/gone", "one")
    client.put("/gone", "two")
    client.delete("/gone")
    at(page, "#/keys?key=/gone")
    page.until(f"{TEXT}.includes('Key not found')")
    page.until(f"{TEXT}.includes('Deleted')")
    page.click("Restore")
    page.until(f"{TEXT}.includes('two') && {TEXT}.includes('History')")
    assert client.range("/gone").kvs[0].value == b"two"


def test_space_shows_what_is_large(page: Browser, client: BlockingClient) -> None:
    client.put("/big/a", "x" * 8000)
    revision = client.put("/small/a", "x" * 2000).header.revision
    client.compact(revision, physical=True)
    at(page, "#/space")
    page.click("Rescan")
    # What was counted before may stand there for a moment.
    sizes = "[...document.querySelectorAll('.tile')].map(each => each.offsetWidth * each.offsetHeight)"
    page.until(f"((sizes) => sizes.length === 2 && 3.5 < sizes[0] / sizes[1] && sizes[0] / sizes[1] < 4.5)({sizes})")
    assert page.run("document.querySelector('tbody').innerText").split()[:4] == ["/big/", "8.0", "kB", "80%"]


def test_space_areas_agree_with_their_labels(page: Browser, client: BlockingClient) -> None:
    """With history, with nested prefixes, and with keys that are under no listed prefix."""
    client.compact(client.put("/start", "").header.revision, physical=True)
    for key, size_kb in [*[("/rewritten/k", 50)] * 4, ("/nested/a/k", 150), ("/nested/b/k", 90), ("/nested/k", 60)]:
        client.put(key, "x" * 1000 * size_kb)
    client.put("top", "x" * 120_000)
    at(page, "#/space")
    page.click("Rescan")
    page.until("document.querySelector('.tile[title^=\"/nested/b/\"]') && !document.querySelector('progress')")
    tiles = page.run("""[...document.querySelectorAll('.tile:has(small)')].map(tile => {
        const {width, height} = tile.getBoundingClientRect(), map = tile.parentElement.getBoundingClientRect();
        return [tile.lastChild.textContent, width * height / (map.width * map.height)];
    })""")
    sizes = [int(label.removesuffix(" kB")) for label, _ in tiles]
    assert {150, 90, 60, 120} < set(sizes)
    assert sum(sizes) in (470, 620)  # upstream etcd does not report the history
    assert [share for _, share in tiles] == pytest.approx([size / sum(sizes) for size in sizes], rel=0.01)
    other = page.run("[...document.querySelector('tbody tr:last-child').cells].map(cell => cell.innerText)")
    assert (other[0], other[3], other[5]) == ("(other keys)", "120 kB", "1")  # "/start" is in the row "/"


def test_space_parts_what_has_nearly_all(page: Browser, client: BlockingClient) -> None:
    """Kubernetes has its objects below /registry/, and one key that is below nothing."""
    for key in ("/registry/pods/a", "/registry/leases/a"):
        client.put(key, "x" * 200_000)
    client.put("compact_rev_key", "1")
    at(page, "#/space")
    page.click("Rescan")
    for name in ("pods", "leases"):
        page.until(f"document.querySelector('.tile[title^=\"/registry/{name}/\"]')")


def test_changes_show_as_they_happen(page: Browser, client: BlockingClient) -> None:
    client.put("/watched/k", '{"n": 1}')
    at(page, "#/live?in=/watched/")
    page.until(f"{TEXT}.includes('Waiting for changes')")
    client.put("/other", "")
    client.put("/watched/k", '{"n": 2}')
    client.delete("/watched/k")
    page.until(f"{TEXT}.includes('2 changes so far')")
    assert page.run("document.querySelector('ins').textContent") == '+  "n": 2\n'
    assert "/other" not in page.run(TEXT)


@pytest.mark.oracle
@pytest.mark.parametrize("kind", ["quorate", "3.7"])
def test_changes_go_on_after_an_outage(browser: Browser, kind: str) -> None:
    with cluster([kind] * 3) as made:
        endpoints = ",".join([each.endpoint for each in made.members])
        with console(endpoints) as served, BlockingClient(endpoints) as client:
            browser.open(served.next_address())
            browser.until("document.querySelector('nav')")
            browser.run("location.hash = '#/live'")
            for lost in (made.members[:2], made.members):
                browser.until(f"{TEXT}.includes('Waiting for changes') || {TEXT}.includes('so far')")
                for member in lost:
                    member.kill()
                browser.until(f"{TEXT}.includes('The cluster is not responding')")
                for member in lost:
                    member.start(wait=False)
                client.get("/after", timeout_s=60)  # a put is tried once, and an election may last
                client.put(f"/after/{len(lost)}", "", timeout_s=30)
                browser.until(f"{TEXT}.includes('/after/{len(lost)}')")


def test_members_and_users(page: Browser, client: BlockingClient, member: Member) -> None:
    at(page, "#/members")
    page.until(f"{TEXT}.includes('leader') && {TEXT}.includes({member.endpoint!r})")
    at(page, "#/users")
    page.until(f"{TEXT}.includes('No users')")
    client.user_add("ada", "a")
    client.role_add("reader")
    client.role_grant("reader", "read", "/app/", prefix=True)
    client.role_grant("reader", "read", "/app/" + 300 * "x")
    client.user_grant_role("ada", "reader")
    try:
        at(page, "#/users")
        page.until(f"{TEXT}.includes('ada') && {TEXT}.includes('read /app/…')")
        assert page.run("(main => main.scrollWidth <= main.clientWidth)(document.querySelector('main'))")
    finally:
        client.user_delete("ada")
        client.role_delete("reader")


def sign_in(page: Browser, user: str) -> None:
    """Do what another page of the same browser does."""
    body = json.dumps(json.dumps({"user": user, "password": "word"}))
    page.run(
        f"fetch('api/sign-in', {{method: 'POST', body: {body}, headers: {{'x-console-key': localStorage.entry}}}})"
    )


def test_signing_in(page: Browser, client: BlockingClient, member: Member) -> None:
    client.put("/app/x", "for ada")
    client.put("/other", "for root")
    for user, role in (("root", "root"), ("ada", "app")):
        client.user_add(user, "word")
        if role != "root":
            client.role_add(role)
            client.role_grant(role, "read", "/app/", prefix=True)
        client.user_grant_role(user, role)
    client.auth_enable()
    try:
        for view in ("live", "space?in=/other", "keys"):
            at(page, f"#/{view}")
            page.until("document.querySelector('dialog[open]')?.innerText.includes('requires authentication')")
        page.run("document.querySelector('dialog input').focus()")
        page.type("ada")
        page.run("document.querySelector('dialog input[type=password]').focus()")
        page.type("wrong")
        page.press("Enter")
        page.until("document.querySelector('dialog .problem').textContent.includes('authentication failed')")
        page.run("document.querySelector('dialog input[type=password]').select()")
        page.type("word")
        page.press("Enter")
        page.until("document.querySelector('nav')?.innerText.includes('ada')")
        page.click("x")
        page.until(f"{TEXT}.includes('for ada')")
        assert "/other" not in page.run(TEXT)
        sign_in(page, "root")
        page.open_beside(page.run("location.href"))
        page.until("document.querySelector('nav .user').textContent === 'root'")
        page.until(f"{TEXT}.includes('/other')")
        page.click("?")
        page.until("document.querySelector('dialog')")
        sign_in(page, "ada")
        page.open_beside(page.run("location.href"))
        page.until("document.querySelector('nav .user').textContent === 'ada'")
        assert not page.run("document.querySelector('dialog')?.open")
        at(page, "#/space")
        page.until(f"{TEXT}.includes('Only users who may read all keys')")
        page.size(1000, 800)
        page.run("new Promise(drawn => requestAnimationFrame(() => requestAnimationFrame(drawn)))")
        assert "Only users who may read all keys" in page.run(TEXT)
    finally:
        with BlockingClient(member.endpoint, user="root", password="word") as root:
            root.auth_disable()
            for user in root.users():
                root.user_delete(user)
            root.role_delete("app")


def test_signing_in_leaves_the_editor(browser: Browser) -> None:
    with (
        running("quorate") as member,
        BlockingClient(member.endpoint) as client,
        console(member.endpoint, "--write") as served,
    ):
        client.put("/k", "old")
        browser.open(served.next_address())
        browser.until("document.querySelector('nav')")
        browser.run("location.hash = '#/keys?key=/k'")
        browser.click("Edit")
        browser.until("document.activeElement.matches('textarea')")
        browser.run("document.activeElement.value = 'an hour of typing'")
        client.user_add("root", "word")
        client.user_grant_role("root", "root")
        client.auth_enable()
        browser.click("Review changes")
        browser.until("document.querySelector('input[type=password]')")
        browser.run("document.querySelector('input[autocomplete=username]').value = 'root'")
        browser.run("document.querySelector('input[type=password]').focus()")
        browser.type("word")
        browser.press("Enter")
        browser.until("document.querySelector('nav .user').textContent === 'root'")
        browser.click("Review changes")
        browser.click("Save")
        browser.until(f"!document.querySelector('dialog') && {TEXT}.includes('an hour of typing')")


def test_a_view_as_a_command(page: Browser, client: BlockingClient, member: Member) -> None:
    client.put("/it's", "")
    at(page, "#/keys?key=/it's")
    page.click("Copy command")
    command = page.until("document.querySelector('output.command code')?.textContent")
    assert command == f"etcdctl --endpoints={member.endpoint} get '/it'\\''s'"
    at(page, "#/keys?key=--endpoints%3Dhttp://other")
    page.click("Copy command")
    command = page.until("document.querySelector('output.command code')?.textContent")
    assert command == f"etcdctl --endpoints={member.endpoint} get -- --endpoints=http://other"
    at(page, "#/")
    page.click("Copy command")
    command = page.until("document.querySelector('output.command code')?.textContent")
    assert command == f"quorate --endpoints={member.endpoint} doctor"
    client.put(b"a\0b", "")
    at(page, "#/keys?key=a%00b")
    page.click("Copy command")
    page.until("document.querySelector('.toast').innerText.includes('The key contains a NUL byte')")


def test_a_long_name_leaves_room_for_the_tree(page: Browser, client: BlockingClient) -> None:
    level = "x" * 600 + "/"
    client.put(f"{level}k", "")
    page.size(400, 600)
    try:
        at(page, f"#/keys?in={level}")
        page.until(f"{TEXT}.includes('1 key under this prefix')")
        tree = "document.querySelector('.list').getBoundingClientRect()"
        detail = "document.querySelector('key-value').getBoundingClientRect()"
        assert page.run(f"{tree}.height > 60 && {tree}.bottom <= {detail}.top")
    finally:
        page.size(1280, 800)
