"""Downloading a prefix for `quorate import`."""

import asyncio
import json
from pathlib import Path

import pytest
from starlette.exceptions import HTTPException

from quorate.client import Client, ops
from quorate.console import download
from quorate.ops.keys import export
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import navigate
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = pytest.mark.process


def read_part(member: Member, start: str = "", revision: int = 0, offset: int = 0) -> dict:
    async def read() -> dict:
        async with Client(member.endpoint, timeout_s=30) as client:
            return await download.read_part(client, b"/p/", start.replace("%00", "\0").encode(), revision, offset)

    return asyncio.run(read())


def test_parts_are_of_one_revision_and_within_the_size_limit(member: Member, client, monkeypatch) -> None:
    monkeypatch.setattr(download, "PART_BYTES", 1)
    assert json.loads(read_part(member)["text"])["kvs"] == []
    values = {b"/p/%d" % number: b"" for number in range(15)}
    client.txn([], [ops.put(key, "") for key in [*values, "/q"]])
    first = read_part(member)
    later = client.put("/p/9", "later").header.revision
    position = first["next"], first["at"]
    found = export.read_export((first["text"] + read_part(member, *position, first["size"])["text"]).encode())
    assert (found.values, found.lacks_values) == (values, False)
    with pytest.raises(HTTPException, match="larger than the limit"):
        read_part(member, *position, export.BYTES_MAX)
    client.compact(later)
    with pytest.raises(HTTPException, match="compacted during the download"):
        read_part(member, *position, first["size"])


@pytest.mark.tier("release")
@pytest.mark.parametrize("member", ["upstream"], indirect=True)
def test_browser_warns_about_secrets_and_saves_what_etcdctl_prints(
    member: Member, page: Browser, client, tmp_path: Path
) -> None:
    client.txn([], [ops.put(b"/p/\xff&%d" % number, bytes(110_000)) for number in range(11)])  # two parts
    client.put("/p/password", "secret", lease=client.lease_grant(600).ID)
    page.download_to(tmp_path)
    navigate(page, "#/keys?in=/p/")
    page.click("Download")
    page.until("document.querySelector('dialog')?.textContent.includes('Secrets are not masked')")
    page.click("Save file")
    until((tmp_path / "p.json").exists)
    assert json.loads((tmp_path / "p.json").read_text()) == json.loads(
        member.etcdctl("get", "--prefix", "/p/", "-w", "json").stdout
    )
