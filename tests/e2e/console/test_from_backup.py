"""`quorate console --from`."""

import gzip
from pathlib import Path

import pytest

from quorate.client import BlockingClient
from tests.e2e.backup.harness import fails
from tests.e2e.console.browser import Browser
from tests.e2e.console.kubernetes import objects
from tests.e2e.console.pages import FITS, TEXT, navigate, open_session, shows
from tests.e2e.console.serving import console
from tests.support.oracle import running

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

OBJECTS = dict(objects())
POD = next(key for key in OBJECTS if key.startswith("/registry/pods/"))
SECRET = next(key for key in OBJECTS if key.startswith("/registry/secrets/"))
READS = [
    "level?in=/registry/", "level?in=/many/", "level?in=/many/&from=/many/200", "search?text=many/29", "count?in=/",
    f"value?key={POD}", f"value?key={SECRET}", "value?key=/gone", "history?key=/gone",
]  # fmt: skip


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, dict[str, object]]:
    """A compressed snapshot, and what the console showed of its cluster."""
    file = tmp_path_factory.mktemp("backup") / "nightly.db"
    with running("upstream") as member, BlockingClient(member.endpoint, timeout_s=30) as client:
        for key, value in [*OBJECTS.items(), *[(f"/many/{number:03}", b"") for number in range(300)]]:
            client.put(key, value)
        client.put("/leased", "x", lease=client.lease_grant(600).ID)
        client.put("/gone", "before")
        client.delete("/gone")
        assert member.etcdctl("snapshot", "save", str(file)).returncode == 0
        with console(member.endpoint) as served:
            shown = {path: served.get(path) for path in READS}
    (packed := file.with_suffix(".db.gz")).write_bytes(gzip.compress(file.read_bytes()))
    return packed, shown


def test_api_answers_as_for_the_cluster_and_has_no_other_routes(backup) -> None:
    file, shown = backup
    with console("unix:none", f"--from={file}") as served:
        assert {path: served.get(path) for path in READS} == shown
        assert served.get("value?key=/leased")["text"] == "x\n"
        assert "/many/" not in served.get("download?in=/leased")["text"]
        assert served.send("GET", "/api/findings")[0] == 404
        for path in ("save", "sign-in"):
            assert served.post(path, key="/a", text="", mod=0)[0] == 405
        served.key = "wrong"
        assert served.send("GET", "/api/level")[0] == 401
    assert "--write cannot be combined with --from" in fails("console", f"--from={file}", "--write")


def test_pages_name_the_backup_and_offer_only_keys_and_space(backup, browser: Browser) -> None:
    with console("unix:none", f"--from={backup[0]}") as served:
        open_session(browser, served)
        shows(browser, "Select a key")
        assert browser.run("[...document.querySelectorAll('nav a:not(.brand)')].map(a => a.text)") == ["Keys", "Space"]
        shows(browser, "You are viewing a backup", "nightly.db.gz at revision", where="document.body.innerText")
        navigate(browser, f"#/keys?key={POD}")
        shows(browser, "kind: Pod")
        assert "Audit log" not in browser.run(TEXT)
        browser.click("Copy command")
        shows(browser, f"quorate export --from={backup[0]} --revision=", where="document.body.innerText")
        navigate(browser, "#/space")
        shows(browser, "Keys with the most history", "/gone")
        assert browser.run(FITS)
        navigate(browser, "#/members")
        shows(browser, "Select a key")
        assert not browser.problems
