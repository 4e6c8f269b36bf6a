"""`quorate export`, and `quorate import --delete-missing` with its revert, on Quorate and on upstream etcd."""

import errno
import json
import os
import random
import subprocess
import time
from pathlib import Path

import pytest

from quorate.cli.main.commands import ROOT
from quorate.cli.main.program import Quorate
from quorate.ops.keys.map_writer import END_MARKER
from quorate.ops.keys.paging import Pager
from tests.e2e.backup.exports import export as export_json
from tests.e2e.backup.exports import load, random_bytes, revert
from tests.e2e.backup.harness import fails, quorate, succeeds
from tests.e2e.backup.keys import content, fill
from tests.support import in_process
from tests.support.oracle import QUORATE, Member, environment

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

SYNC = ("--source-prefix=/a/", "--delete-missing")


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "my keys.yaml"


def export(member: Member, *words: str) -> tuple[str, ...]:
    return "export", f"--endpoints={member.endpoint}", "--command-timeout=30s", *words


def test_export_import_and_export_give_the_same_file(member: Member, client, file: Path) -> None:
    rng = random.Random(2)
    for _ in range(60):
        client.put(b"/a/" + random_bytes(rng), random_bytes(rng))
    before = content(client)
    client.put("/a/leased", "x", lease=client.lease_grant(600).ID)
    revision = client.put("/a0", "outside").header.revision
    first = quorate(*export(member, "/a/", "--prefix"))
    assert first.stderr == f"Exported {len(before)} keys at revision {revision}, and skipped 1 key with a lease.\n"
    file.write_bytes(first.stdout.encode())
    client.delete("/a", prefix=True)
    assert succeeds(*export(member, "--prefix=/a/", f"--rev={revision}")) == first.stdout
    succeeds(*load(member, file, "--yes"))
    assert content(client) == before
    assert succeeds(*export(member, "--prefix", "/a/")) == first.stdout


def test_export_reads_one_revision_and_has_no_end_marker_if_it_fails(member, client, file: Path, monkeypatch) -> None:
    fill(client, [f"/a/{number:02}" for number in range(40)])
    expected, next_page, compacts = succeeds(*export(member, "--prefix=/a/")), Pager.next_page, False

    async def write_after_each_page(*args):
        page = await next_page(*args)
        revision = client.put("/a/39", "later").header.revision
        if compacts:
            client.compact(revision)
        return page

    monkeypatch.setattr(Pager, "next_page", write_after_each_page)
    assert succeeds(*export(member, "--prefix=/a/")) == expected
    compacts = True
    failed = quorate(*export(member, "--prefix=/a/"))
    assert (failed.returncode, "compacted" in failed.stderr, END_MARKER in failed.stdout) == (1, True, False)
    file.write_text(failed.stdout)
    for flags in ((), SYNC, (*SYNC, "--allow-partial")):
        assert "cut short" in fails(*load(member, file, "--yes", *flags))


def test_export_selects_everything_only_with_all_keys(member: Member, client, monkeypatch) -> None:
    fill(client, ["/a/1", "b"])
    for words in ((), ("",), ("--prefix",), ("--prefix=",), ("", "--prefix"), ("b", "-w", "json"), ("b", "--rev=99")):
        done = quorate(*export(member, *words))
        assert (done.returncode != 0, done.stdout) == (True, "")
    assert succeeds(*export(member, "--all-keys")).splitlines()[1:-1] == ["/a/1: old", "b: old"]
    assert succeeds(*export(member, "b")).splitlines()[:-1] == ['# quorate export: key "b"', "b: old"]
    assert "add --prefix" in quorate(*export(member, "/a/")).stderr
    assert "cannot be combined" in fails(*export(member, "b", "--rev=1", "--at=1 minute ago"))
    monkeypatch.setattr("quorate.ops.keys.export.BYTES_MAX", 50)
    assert "for an import; export smaller prefixes" in quorate(*export(member, "--all-keys")).stderr


@pytest.mark.parametrize("member", ["quorate"], indirect=True)
def test_export_of_an_earlier_time(member: Member, client) -> None:
    client.put("a", "earlier")
    deadline = time.monotonic() + 30
    while True:  # a member records its revision once per second
        command = export(member, "a", f"--at={time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())}")
        if "a: earlier" in quorate(*command).stdout or time.monotonic() > deadline:
            break
        time.sleep(0.2)
    client.put("a", "later")
    assert "a: earlier" in succeeds(*command)


@pytest.mark.parametrize("member", ["upstream"], indirect=True)
def test_export_makes_only_a_regular_file_private(member: Member, client, file: Path, monkeypatch, capsys) -> None:
    fill(client, ["a"])
    os.mkfifo(fifo := file.with_name("fifo"))
    for path, mode in ((file, 0o600), (fifo, 0o664)):
        with open(os.open(path, os.O_RDWR | os.O_CREAT), "wb") as output:
            path.chmod(0o664)
            command = [*QUORATE, *export(member, "a")]
            subprocess.run(command, stdout=output, stderr=subprocess.DEVNULL, env=environment(), timeout=60, check=True)
        assert path.stat().st_mode & 0o777 == mode

    def refuse(*_: int) -> None:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    file.chmod(0o664)
    with file.open("w") as output, monkeypatch.context() as patch:
        patch.setattr(os, "fchmod", refuse)
        patch.setattr("sys.stdout", output)
        Quorate(ROOT).run(list(export(member, "a")))
    assert ("a: old" in file.read_text(), "other users may read the export" in capsys.readouterr().err) == (True, True)


@pytest.mark.parametrize("member", ["upstream"], indirect=True)
def test_output_format_is_refused_as_a_flag_but_not_in_the_environment(member: Member, client) -> None:
    revision = client.put("a", "1").header.revision
    for form, *words in (("json", "export", "a"), ("json", "history", "a", f"--diff={revision}"), ("table", "du")):
        words += [f"--endpoints={member.endpoint}", "--command-timeout=30s"]
        done = in_process.quorate(*words, env={"ETCDCTL_WRITE_OUT": form})
        assert (done.returncode, done.stdout) == (0, succeeds(*words))
        assert form in fails("-w", form, *words).lower()


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs /dev/full")
@pytest.mark.parametrize("member", ["upstream"], indirect=True)
def test_export_fails_if_the_disk_is_full(member: Member, client) -> None:
    with open("/dev/full", "wb") as full:
        command = [*QUORATE, *export(member, "--all-keys")]
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, env=environment(), timeout=60, check=False)
    assert (done.returncode, done.stderr.lower()) == (1, b"error: cannot write the export: no space left on device\n")


def test_delete_missing_deletes_only_unleased_keys_of_the_destination(member: Member, client, file: Path) -> None:
    missing = [f"/b/gone{number:03}" for number in range(110)]
    fill(client, ["/a/source", "/b", "/b0", "/b/same", "/b/changed", *missing])
    client.put("/b/lock", "x", lease=client.lease_grant(600).ID)
    before = content(client)
    file.write_text("/a/same: old\n/a/changed: 010\n/a/new: no\n/c/outside: x\n")
    command = load(member, file, *SYNC, "--dest-prefix=/b/")

    lines = succeeds(*command, "--dry-run").splitlines()
    assert lines[1:112] == ["Delete 110 keys that the file lacks:", *(f"  {key}" for key in missing)]
    plan = json.loads(succeeds(*command, "--dry-run", "-w", "json"))["plan"]
    assert (plan["delete"]["count"], plan["leased_missing"]["count"], content(client)) == (110, 1, before)

    output = succeeds(*command, "--yes")
    assert "Created 1 key, overwrote 1 and deleted 110." in output
    kept = {key: pair for key, pair in before.items() if b"gone" not in key}
    assert content(client) == kept | {b"/b/changed": (b"010", 0), b"/b/new": (b"no", 0)}
    assert "Nothing to do: 3 keys unchanged." in succeeds(*command)

    fill(client, ["/b/gone000", "/b/later"], "later")
    client.delete("/b/lock")
    del before[b"/b/lock"]
    assert "Recreated 109 keys, reset 1 and deleted 1." in revert(output, status=1)  # without /b/gone000
    assert content(client) == before | dict.fromkeys([b"/b/gone000", b"/b/later"], (b"later", 0))


def test_delete_missing_keeps_keys_that_changed_after_the_plan(member, client, file: Path, monkeypatch) -> None:
    fill(client, ["/a/gone", "/a/kept", "/a/leased", "/a/raced"])
    file.write_text('{"/a/kept": "old"}')

    def race(_: str) -> None:
        fill(client, ["/a/new", "/a/raced"])
        client.put("/a/leased", "old", lease=client.lease_grant(600).ID)

    monkeypatch.setattr("quorate.cli.quorate.shared.plans.confirm", race)
    assert "skipped 2 keys" in fails(*load(member, file, *SYNC))
    assert list(content(client)) == [b"/a/kept", b"/a/leased", b"/a/new", b"/a/raced"]


def test_delete_missing_keeps_a_key_that_the_file_has_with_a_lease(member: Member, client, file: Path) -> None:
    fill(client, ["/a/1", "/b/lock", "/b/gone"])
    client.put("/a/lock", "x", lease=client.lease_grant(600).ID)
    export_json(member, file, "/a/")
    succeeds(*load(member, file, *SYNC, "--dest-prefix=/b/", "--yes"))
    assert list(content(client, "/b/")) == [b"/b/1", b"/b/lock"]


def test_delete_missing_refuses_a_file_that_does_not_cover_the_prefix(member: Member, client, file: Path) -> None:
    fill(client, ["/a/1", "/a/sub/1", "/a/sub/2"])
    before = content(client)

    def refusal(*flags: str) -> str:
        return fails(*load(member, file, "--delete-missing", "--yes", *flags))

    file.write_text(succeeds(*export(member, "--prefix=/a/sub/")))
    assert "needs --source-prefix" in refusal()
    assert "not empty" in refusal("--source-prefix=")
    assert "not empty" in refusal("--source-prefix=/a/sub/", "--dest-prefix=")
    assert "needs a final slash" in refusal("--source-prefix=/a/sub/", "--dest-prefix=/a")
    assert "followed by --dry-run" in refusal("--source-prefix=/a/sub", "--dest-prefix", "--dry-run")
    assert "no key has the prefix" in refusal("--source-prefix=/b/")
    assert "only the prefix /a/sub/ was exported" in refusal("--source-prefix=/a/")
    file.write_text(succeeds(*export(member, "/a/sub/1")))
    assert "not of one key" in refusal("--source-prefix=/a/sub/1")
    file.write_text(succeeds(*export(member, "--prefix=/b/")))
    assert "no key to import" in refusal("--source-prefix=/b/", "--dest-prefix=/a/")
    export_json(member, file, "/a/", "--limit=1")
    assert "written with --limit" in refusal("--source-prefix=/a/", "--allow-partial")
    file.write_text("/a/sub/1: old\n")
    assert "all keys of the file go under /a/sub/," in quorate(*load(member, file, *SYNC, "--dry-run")).stderr
    assert content(client) == before
