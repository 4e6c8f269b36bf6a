"""In Chromium: every version that is not compacted can be opened."""

import shlex

import pytest

from quorate.client import BlockingClient
from quorate.console import versions
from quorate.ops.keys.history import SEARCHED_REVISIONS
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import TEXT, navigate, put_many, shows
from tests.support.oracle import Member

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

MEMBER_FLAGS = ["--unsafe-no-fsync"]
OPEN = "[...document.querySelectorAll('.history a')]"
VALUE = "document.querySelector('.value pre')?.textContent"


def output_of_copied_command(page: Browser, member: Member) -> str:
    page.click("Copy command")
    words = shlex.split(page.until("document.querySelector('output.command code')?.textContent"))
    return member.etcdctl(*words[2:], "--print-value-only").stdout


def test_all_versions_are_listed_in_pages_and_open_whole(page: Browser, client: BlockingClient, member: Member) -> None:
    client.compact(client.put("/start", "").header.revision)
    count, lines = 2 * versions.PAGE + 5, "".join(f"line {number}\n" for number in range(12))
    for number in range(count):
        client.put("/paged", f"{lines}version {number}\n")
    navigate(page, "#/keys?key=/paged&past=1")
    for listed in (versions.PAGE, 2 * versions.PAGE):
        page.until(f"{OPEN}.length === {listed}")
        page.click("Older versions")
    page.until(f"{OPEN}.length === {count}")
    added = page.run("[...document.querySelectorAll('.history ins')].map(each => each.textContent)")
    assert [each for each in added if "version" in each] == [f"+version {n}\n" for n in range(count - 1, 0, -1)]
    page.run(f"{OPEN}.at(-1).click()")
    page.until(f"{VALUE} === {lines + 'version 0\n'!r}")
    assert "Edit" not in page.run(TEXT)
    assert output_of_copied_command(page, member) == f"{lines}version 0\n\n"


def test_version_that_a_compaction_has_kept_opens_and_is_restored(
    page: Browser, client: BlockingClient, member: Member
) -> None:
    written = client.put("/kept", "old").header.revision
    client.compact(client.put("/other", "").header.revision)
    client.put("/kept", "new")
    navigate(page, f"#/keys?key=/kept&at={written}")
    shows(page, "That revision has been compacted")
    page.click("History")
    page.until(f"{OPEN}.length === 2 && !{OPEN}[1].click()")
    page.until(f"{VALUE} === 'old\\n'")
    assert output_of_copied_command(page, member) == "old\n"
    page.click("History")
    page.click("Restore")
    page.click("Restore this version")
    page.until(f"{VALUE} === 'old\\n'")
    assert client.get("/kept").value == b"old"


def test_deleted_secret_is_masked_until_the_user_asks(page: Browser, client: BlockingClient) -> None:
    client.put("/db/password", "first secret")
    client.put("/db/password", "second secret")
    client.delete("/db/password")
    navigate(page, "#/keys?key=/db/password")
    shows(page, "Key not found", "fingerprint")
    assert "second secret" not in page.run(TEXT)
    page.click("Show secrets")
    shows(page, "-first secret", "+second secret")
    page.click("Open")
    page.until(f"{VALUE}?.includes('fingerprint')")
    page.click("Show secrets")
    page.until(f"{VALUE} === 'second secret\\n'")


def test_history_shows_changes_that_formatting_hides(page: Browser, client: BlockingClient) -> None:
    for value in ("a\nb", "a\r\nb", "a\r\nb\n", "a\r\nb\n", '{"a":1}', '{"a": 1}'):
        client.put("/ends", value)
    navigate(page, "#/keys?key=/ends&past=1")
    shows(page, r"+a\r", "No newline at end of file", '+{"a": 1}')
    assert page.run(TEXT).count("Rewritten with the same value") == 1
    assert page.run("document.querySelector('.diff hr').checkVisibility()") is False  # no rule above the first hunk


@pytest.mark.tier("release")
def test_key_that_was_deleted_long_ago_is_found(page: Browser, client: BlockingClient, member: Member) -> None:
    client.put("/long-ago", "its value")
    client.delete("/long-ago")
    put_many(member, "/filler/", SEARCHED_REVISIONS + 10)
    navigate(page, "#/keys?key=/long-ago")
    page.click("Search earlier")
    page.click("Open")
    page.until(f"{VALUE} === 'its value\\n'")
