"""In Chromium: a write stores exactly what was typed or pasted, has a review, and is reported truly."""

import pytest

from quorate.client import BlockingClient
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import DIALOG, TEXT, edit, navigate, shows

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

CHANGED_ROWS = "[...document.querySelectorAll('dialog :is(del, ins)')].map(each => each.textContent.slice(0, -1))"


def new_key(page: Browser, name: str) -> None:
    navigate(page, "#/keys")
    page.click("New key")
    page.until("document.querySelector('dialog input')")
    page.run(f"document.querySelector('dialog input').value = {name!r}")
    page.press("Enter")
    page.until("document.activeElement.matches('textarea')")


def select(page: Browser, start: int, end: int) -> None:
    page.run(f"document.activeElement.setSelectionRange({start}, {end})")


def save(page: Browser, label: str = "Save") -> list[str]:
    """Review and save the edit. Return the changed rows of the review."""
    page.click("Review changes")
    page.until("document.querySelector('dialog .diff')")
    rows = page.run(CHANGED_ROWS)
    page.click(label)
    page.until("!document.querySelector('dialog')")
    return rows


@pytest.mark.parametrize(
    ("text", "rows"),
    [("a\r\nb\r\n", [r"+a\r", r"+b\r"]), ("a\rb\nc\r\n", [r"+a\rb", r"+c\r"]), ("\ufeffa\xa0", [r"+\ufeffa\xa0"])],
)
def test_pasted_text_is_saved_exactly(page: Browser, client: BlockingClient, text: str, rows: list[str]) -> None:
    new_key(page, "/k")
    page.paste(text)
    assert save(page, "Create") == rows
    assert client.get("/k").value == text.encode()


def test_edit_keeps_the_line_ends_that_it_does_not_touch(page: Browser, client: BlockingClient) -> None:
    client.put("/k", "a\r\nb\nc\rd\r\n")
    edit(page, "/k")
    select(page, 7, 7)
    page.press("Enter")  # like the line break after it
    page.type("e")
    select(page, 2, 4)
    page.command("cut")
    select(page, 0, 0)
    page.command("paste")
    select(page, 3, 3)
    page.type("1")
    save(page)
    assert client.get("/k").value == b"b\na1\r\nc\rd\r\ne\r\n"


def test_paste_can_change_only_the_line_ends(page: Browser, client: BlockingClient) -> None:
    client.put("/k", "a\r\nb\r\n")
    edit(page, "/k")
    page.command("selectAll")
    page.paste("a\nb\n")
    assert save(page) == [r"-a\r", r"-b\r", "+a", "+b"]
    assert client.get("/k").value == b"a\nb\n"


@pytest.mark.parametrize("replacement", ["x", "a\nb\nc\n"])
def test_undo_and_redo_restore_the_line_ends(page: Browser, client: BlockingClient, replacement: str) -> None:
    client.put("/k", "a\r\nb\nc\r")
    edit(page, "/k")
    page.command("selectAll")
    page.paste(replacement)
    for command in ("undo", "redo", "undo"):
        page.command(command)
    select(page, 0, 0)
    page.type("1")
    save(page)
    assert client.get("/k").value == b"1a\r\nb\nc\r"


def test_review_of_a_restore_says_that_the_key_will_not_expire(page: Browser, client: BlockingClient) -> None:
    client.put("/k", "one", lease=client.lease_grant(600).ID)
    client.put("/k", "two")
    navigate(page, "#/keys?key=/k&past=1")
    page.click("Restore")
    shows(page, "This version had a lease, but the key now has none", where=DIALOG)


def test_review_marks_tabs_and_trailing_spaces(page: Browser, client: BlockingClient) -> None:
    new_key(page, "/k")
    page.paste("\ta b  \nc\n")
    page.click("Review changes")
    shows(page, "9 B, with a final line break", where=DIALOG)
    assert page.run("[...document.querySelectorAll('dialog u')].map(each => each.textContent)") == ["\t", "  "]
    page.run("document.querySelector('dialog').close()")


def test_binary_value_says_why_it_cannot_be_edited(page: Browser, client: BlockingClient) -> None:
    client.put("/k", b"\xff")
    navigate(page, "#/keys?key=/k")
    shows(page, "not plain text, so it cannot be edited here")


def test_new_key_with_an_existing_name_says_so(page: Browser, client: BlockingClient) -> None:
    client.put("/k", "old")
    new_key(page, "/k")
    page.type("new")
    page.click("Review changes")
    shows(page, "This key exists", "-old", "+new", "Overwrite", where=DIALOG)
    page.run("document.querySelector('dialog').close()")


def test_reload_asks_before_it_discards_an_edit(page: Browser, client: BlockingClient) -> None:
    client.put("/k", "old")
    edit(page, "/k")
    page.press("x")
    page.confirmations.clear()
    page.run("location.reload()")
    assert page.until("document.querySelector('textarea').value") in ("xold", "oldx")
    assert len(page.confirmations) == 1
    page.run("document.querySelector('dialog').close()")


def test_double_click_on_restore_opens_one_review_and_writes_nothing(page: Browser, client: BlockingClient) -> None:
    client.put("/k", "one")
    revision = client.put("/k", "two").header.revision
    navigate(page, "#/keys?key=/k&past=1")
    button = "document.querySelector('.history button')"
    page.until(button)
    page.run(f"{button}.click(); {button}.click()")
    shows(page, "-two", "+one", where=DIALOG)
    assert client.get("/k").mod_revision == revision
    page.click("Restore this version")
    page.until("document.querySelector('key-value pre')?.textContent === 'one\\n'")
    assert (page.run("document.querySelectorAll('dialog').length"), client.get("/k").version) == (0, 3)


def test_undo_has_a_review_and_lists_a_key_that_was_recreated(page: Browser, client: BlockingClient) -> None:
    for name in "abc":
        client.put(f"/d/{name}", "old")
    navigate(page, "#/keys?in=/d/")
    page.click("Delete all")
    page.click("Delete")
    page.until("document.querySelector('.toast:popover-open')")
    client.put("/d/b", "theirs")
    page.click("Undo")
    shows(page, "Restore 3 keys?", "/d/c", where=DIALOG)
    assert client.get("/d/a") is None
    page.click("Restore")
    shows(page, "Another client has written these keys", where=DIALOG)
    assert page.run("document.querySelector('dialog .keys').innerText") == "/d/b"
    assert [pair.value for pair in client.range("/d/", prefix=True).kvs] == [b"old", b"theirs", b"old"]


def test_search_results_and_count_follow_a_deletion_and_its_undo(page: Browser, client: BlockingClient) -> None:
    client.put("/d/ÄPFEL", "")
    navigate(page, "#/keys?key=/d/%C3%84PFEL")
    page.until("document.querySelector('[role=treeitem]')")
    page.press("/")
    page.type("äpfel")
    shows(page, "1 key found")
    page.click("Delete")
    page.until(f"{DIALOG} && (document.querySelector('dialog .main').click(), true)")
    shows(page, "0 keys found", "0 keys under this prefix")
    page.click("Undo")
    page.click("Restore")
    shows(page, "1 key found", "1 key under this prefix")
    page.click("Download")
    shows(page, "It skips keys that have a lease", where=DIALOG)
    assert "0 keys" not in page.run(TEXT)
