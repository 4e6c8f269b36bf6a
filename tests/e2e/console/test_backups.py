"""Tests the console's Backups page and the API that supplies its data."""

import asyncio
import json
import shlex
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from quorate.client import BlockingClient, EtcdError
from quorate.console import backups
from quorate.console.backups import Backups
from quorate.console.health import Health
from quorate.ops.probe.access import Access
from quorate.ops.probe.state import ArchiveListing
from quorate.testing import EmbeddedMember
from tests.compat.http.scrape import scrape, value
from tests.e2e.backup import s3
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import FITS
from tests.e2e.console.serving import address_of, console
from tests.e2e.ops.archives import DAY, GOOD, HOUR, QUORATE, FakeHistory, agent, reporting
from tests.support.oracle import LONG_TIMEOUT_FLAGS, run, running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

TEXT = "document.querySelector('main').innerText"
COMMANDS = "[...document.querySelectorAll('.point pre')].map(each => each.textContent)"


@contextmanager
def opened(browser: Browser, endpoint: str, *flags: str) -> Iterator[None]:
    """Start a console and open its Backups page, which must log no error."""
    with console(endpoint, *flags) as served:
        browser.open(served.next_address())
        browser.until(f"location.port === '{served.port}' && document.querySelector('page-overview')")
        loaded = browser.run("performance.getEntriesByType('resource').map(each => each.name)")
        assert not [name for name in loaded if "backups" in name]
        browser.problems.clear()
        browser.click("Backups")
        browser.until("document.querySelector('page-backups :is(section, .empty, .findings)')")
        yield
        assert browser.problems == []


def cluster_id(etcd: EmbeddedMember) -> int:
    with etcd.client() as client:
        return client.status().header.cluster_id


def click_on(browser: Browser, selector: str) -> None:
    """Click the middle of an element of the timeline."""
    browser.run(f"""(part => part.dispatchEvent(new MouseEvent('click', {{
        bubbles: true, clientX: part.getBoundingClientRect().x + part.getBoundingClientRect().width / 2
    }})))(document.querySelector({selector!r}))""")


@pytest.mark.tier("release")
def test_restore_and_undo_commands_shown_on_the_page_work(
    browser: Browser, etcd: EmbeddedMember, tmp_path: Path
) -> None:
    folder = tmp_path / "it's <b>100% $HOME & more"
    with agent(etcd.endpoint, folder), opened(browser, etcd.endpoint, f"--backup-url={folder}"):
        assert str(folder) in browser.run(TEXT)
        browser.run("document.querySelector('details button').click()")  # selects the earliest restorable time
        restore, undo = map(shlex.split, browser.run(COMMANDS))
    assert restore[:4] == ["quorate", "restore", str(folder), "--to"]
    assert undo[:8] == ["quorate", "undo", "--prefix", "PREFIX", "--from", str(folder), "--to", restore[4]]
    assert undo[8:] == [f"--endpoints={etcd.endpoint}"]
    done = run(*QUORATE, f"--endpoints={etcd.endpoint}", *restore[1:-1], str(tmp_path / "restored.db"))
    assert done.returncode == 0, done.stderr
    done = run(*QUORATE, *undo[1:], "--dry-run")
    assert done.returncode == 0, done.stderr


def test_timeline_shows_gaps_and_selects_only_restorable_times(
    browser: Browser, etcd: EmbeddedMember, tmp_path: Path
) -> None:
    now_s = time.time()
    FakeHistory(tmp_path, 1, now_s).retained_year().finish(verify_error="<i>bad</i>")
    own = FakeHistory(tmp_path, cluster_id(etcd), now_s, 2).window(DAY, HOUR).window(600, 1, "gap").finish()
    with opened(browser, etcd.endpoint, f"--backup-url={tmp_path}"):
        text = browser.run(TEXT)
        assert f"History {own.name} this cluster" in text
        assert "revisions 201 to 299 cannot be restored" in text
        assert "<i>bad</i>" in text
        # The timeline shows only the one real gap. Periods that the retention policy deleted do not count as gaps.
        assert browser.run("document.querySelectorAll('rect.gap').length") == 1
        click_on(browser, "rect.gap")
        chosen = shlex.split(browser.run(COMMANDS)[0])
        windows = json.loads(run(*QUORATE, "backup", "list", str(tmp_path), "-w", "json").stdout)
        assert chosen[4:7] == [windows["histories"][1]["windows"][1]["start"], "--history", own.name]
        browser.run("document.querySelector('input').value = '2001-01-01T00:00'")
        browser.run("document.querySelector('input').dispatchEvent(new Event('change'))")
        assert "That time cannot be restored" in browser.run(TEXT)
        assert shlex.split(browser.run(COMMANDS)[0])[4] == windows["histories"][1]["windows"][0]["start"]
        browser.size(360, 700)
        assert browser.run(FITS)
        labels = browser.run(
            "[...document.querySelectorAll('section + section text')].map(t => t.getBoundingClientRect().toJSON())"
        )
        assert len(labels) == 8
        assert all(older["right"] < newer["left"] for newer, older in pairwise(labels))


@pytest.mark.tier("release")
def test_page_shows_the_backups_of_a_member_with_backup_url(browser: Browser, tmp_path: Path) -> None:
    """A console that the member itself starts can read the member's backup archive.

    A separately started console does not know the archive's URL, so it shows only what the member's metrics report.
    """
    with running("quorate", flags=[f"--backup-url={tmp_path}", "--listen-console-url=http://127.0.0.1:0"]) as member:
        until(lambda: value(scrape(member.url), "quorate_backup_last_upload_timestamp_seconds"))
        with opened(browser, member.endpoint):
            assert "only the newest window" in browser.run(TEXT)
            assert browser.run(COMMANDS)[0].startswith("quorate restore URL --to 20")
        browser.open(address_of(member))
        browser.until("document.querySelector('page-overview')")
        browser.click("Backups")
        assert shlex.split(browser.until(f"{COMMANDS}[0]"))[2] == str(tmp_path)


def test_page_says_how_to_enable_backups(browser: Browser, etcd: EmbeddedMember) -> None:
    with opened(browser, etcd.endpoint):
        assert "quorate backup run URL" in browser.run(TEXT)


def test_backups_api_requires_root_and_ignores_a_url_parameter(etcd: EmbeddedMember, tmp_path: Path) -> None:
    FakeHistory(tmp_path / "other", 1, time.time()).window(DAY, 1).finish()
    with etcd.client() as client:
        client.user_add("root", "r")
        client.user_grant_role("root", "root")
        client.user_add("ada", "a")
        client.auth_enable()
    with console(etcd.endpoint, f"--backup-url={tmp_path}/absent", *LONG_TIMEOUT_FLAGS) as served:
        assert served.send("GET", "/api/backups")[0] == 403
        assert served.post("sign-in", user="root", password="r") == (200, {})
        found = until(lambda: (each := served.get(f"backups?url={tmp_path}/other"))["done"] and each)
        assert (found["url"], found["histories"]) == (f"{tmp_path}/absent", [])
        assert found["findings"][0]["text"].endswith("no such directory")
        assert served.post("sign-in", user="ada", password="a") == (200, {})
        assert served.send("GET", "/api/backups")[0] == 403
        with BlockingClient(etcd.endpoint, user="root", password="r") as root:
            root.user_grant_role("ada", "root")
            assert served.send("GET", "/api/backups")[0] == 200
            root.user_revoke_role("ada", "root")
        assert served.send("GET", "/api/backups")[0] == 403


def test_slow_archive_listing_runs_once_and_is_served_while_the_cluster_is_down(
    etcd: EmbeddedMember, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    release, listings = threading.Event(), []

    def slow(store: Any) -> ArchiveListing:
        listings.append(store.url)
        release.wait()
        return ArchiveListing(store.url, time.time(), [])

    monkeypatch.setattr(backups, "list_archive", slow)
    monkeypatch.setattr(backups, "WAIT_S", 0.01)

    async def work() -> None:
        access, source = Access([etcd.endpoint], timeout_s=1), Backups(str(tmp_path))
        health = Health(access)
        async with access.client() as client, access.client() as unchecked:
            for again in (False, True):
                assert await source.as_json(client, health, again) == {"done": False}
            await asyncio.to_thread(etcd.stop)
            monkeypatch.setattr(backups, "FRESH_S", 0)
            monkeypatch.setattr(backups, "FRESH_FACTOR", 1000)
            monkeypatch.setattr(backups, "WAIT_S", 30)
            release.set()
            assert (await source.as_json(client, health, False))["url"] == str(tmp_path)
            with pytest.raises(EtcdError, match="cannot check your permissions"):
                await source.as_json(unchecked, health, False)
        await health.close()

    asyncio.run(work())
    assert listings == [str(tmp_path)]


def test_newest_restorable_time_range_is_derived_from_metrics(etcd: EmbeddedMember) -> None:
    health: Any = SimpleNamespace(state=AsyncMock(return_value=reporting(GOOD)))

    async def work() -> dict[str, Any]:
        async with Access([etcd.endpoint]).client() as client:
            return await Backups("").as_json(client, health, False)

    (history,) = asyncio.run(work())["histories"]
    spans = [(each["start"], each["end"]) for each in history["windows"]]
    assert spans == [("2026-05-31T12:00:00.000000Z", "2026-06-01T11:59:59.000000Z")]


@pytest.mark.tier("release")
def test_encrypted_archive_in_a_bucket_is_listed_and_its_command_restores(
    browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    s3.use_dummy_credentials(monkeypatch)
    key = tmp_path / "backup.key"
    recipient = run(*QUORATE, "backup", "keygen", str(key)).stdout.strip()
    with s3.running_minio(tmp_path) as minio:
        url = minio.url(minio.new_bucket())
        with running("quorate", flags=[f"--backup-url={url}", f"--backup-recipient={recipient}"]) as member:
            until(lambda: "restorable" in run(*QUORATE, "backup", "list", url).stdout, 60)
            with opened(browser, member.endpoint, f"--backup-url={url}"):
                assert s3.SECRET not in browser.run(TEXT)
                browser.run("document.querySelector('details button').click()")
                restore = shlex.split(browser.run(COMMANDS)[0])
        assert restore[:4] == ["quorate", "restore", url, "--to"]
        assert "--identity" in restore
        done = run(*QUORATE, *restore[1:5], f"--identity={key}", f"--data-dir={tmp_path}/restored")
        assert done.returncode == 0, done.stderr
