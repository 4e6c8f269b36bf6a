"""After a restore without a revision bump, a mirror reloads and a watch raises. A lagging member causes neither."""

import asyncio
from pathlib import Path

import pytest

from quorate.client import Client, RestoredError, Watcher
from quorate.proto import rpc_pb2 as pb
from tests.e2e.client.proxied import through_proxy
from tests.support.oracle import QUORATE_ETCDUTL, Member, run, running, upstream_binary
from tests.support.tcp_proxy import Proxy
from tests.support.tiers import BOTH_KINDS

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


def restore(member: Member, backup: Path, token: str) -> None:
    member.kill()
    member.data_dir += "-restored"
    etcdutl = QUORATE_ETCDUTL if member.kind == "quorate" else [upstream_binary("etcdutl")]
    flags = [f"--data-dir={member.data_dir}", f"--name={member.name}", f"--initial-cluster-token={token}"]
    flags += [f"--initial-cluster={member.name}={member.peer_url}", f"--initial-advertise-peer-urls={member.peer_url}"]
    run(*etcdutl, "snapshot", "restore", str(backup), "--bump-revision=0", *flags).check_returncode()
    member.start()


@pytest.mark.parametrize("kind", BOTH_KINDS)
@pytest.mark.parametrize("same_id", [True, False], ids=["lower-revision", "other-cluster-id"])
def test_mirror_reloads_and_watch_raises_after_restore(kind: str, same_id: bool, tmp_path: Path) -> None:
    async def body(writer: Client, client: Client, proxy: Proxy) -> None:
        await writer.put("m/a", "old")
        await writer.snapshot(str(tmp_path / "backup"))
        for _ in range(3):
            old = (await writer.put("m/lost", "x")).header
        changes: asyncio.Queue[object] = asyncio.Queue()
        async with client.mirror("m/", on_change=changes.put) as live, client.watch("m/a") as watcher:
            await changes.get()
            proxy.refusing = True
            await asyncio.to_thread(restore, member, tmp_path / "backup", "etcd-cluster" if same_id else "other")
            for _ in range(1 if same_id else 5):
                new = (await writer.put("m/a", "new", timeout_s=30)).header
            assert (new.cluster_id == old.cluster_id, new.revision < old.revision) == (same_id, same_id)
            proxy.refusing = False
            with pytest.raises(RestoredError):
                await watcher.next()
            assert await changes.get() == {b"m/a": b"new", b"m/lost": None}
            assert live.snapshot() == (new.revision, {b"m/a": b"new"})
            await writer.put("m/b", "later")
            assert await changes.get() == {b"m/b": b"later"}

    with running(kind, flags=["--unsafe-no-fsync"]) as member:
        through_proxy(member, body)


@pytest.mark.parametrize("offsets", [(0, -1), (1, 0)], ids=["lagging-member", "proxy-echoes-start-revision"])
def test_watch_resumes_if_only_the_header_revision_is_lower(
    member: Member, monkeypatch: pytest.MonkeyPatch, offsets: tuple[int, int]
) -> None:
    take, pending = Watcher._take, list(offsets)

    def shifted(watcher: Watcher, response: pb.WatchResponse) -> object:
        if response.created:
            response.header.revision += pending.pop(0)
        return take(watcher, response)

    async def body(writer: Client, client: Client, proxy: Proxy) -> None:
        revision = (await writer.put("k", "1")).header.revision
        async with client.watch("k", start_revision=revision + 1) as watcher:
            proxy.cut()
            waiting = asyncio.create_task(anext(watcher))
            while not waiting.done() and (pending or watcher._maybe_restored):
                await asyncio.wait({waiting}, timeout=0.01)
            await writer.put("k", "2")
            assert [event.kv.value for event in (await waiting).events] == [b"2"]

    monkeypatch.setattr(Watcher, "_take", shifted)
    through_proxy(member, body)
