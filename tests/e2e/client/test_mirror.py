"""A mirror is what the store held at the revision it names, through cuts, silence, compactions and stopped members.

QUORATE_MIRROR sets how many rounds there are of the random faults, QUORATE_SEED repeats one.
"""

from __future__ import annotations

import asyncio
import os
import random
import signal
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

import pytest

from quorate.client import BlockingClient, Client, ClosedError, EtcdError, ops
from tests.e2e.client.proxy import Proxy
from tests.support.oracle import Member

pytestmark = [pytest.mark.oracle, pytest.mark.process]
ROUNDS = int(os.environ.get("QUORATE_MIRROR", "2"))
SEED = int(os.environ.get("QUORATE_SEED", "0")) or random.randrange(1, 10**6)
T = TypeVar("T")


def through_proxy(member: Member, body: Callable[[Client, Client, Proxy], Awaitable[T]]) -> T:
    async def run() -> T:
        proxy = await Proxy(member.client_port).start()
        try:
            async with Client(member.endpoint) as writer, Client(proxy.endpoint) as client:
                await writer.delete("", prefix=True)
                return await asyncio.wait_for(body(writer, client, proxy), 60)
        finally:
            await proxy.close()

    return asyncio.run(run())


async def store_at(client: Client, revision: int) -> dict[bytes, bytes]:
    found = await client.range("m/", prefix=True, revision=revision)
    return {kv.key: kv.value for kv in found.kvs}


def test_a_mirror_follows(member: Member) -> None:
    async def body(writer: Client, client: Client, _: Proxy) -> None:
        await writer.put("m/a", "1")
        seen: list[dict[bytes, bytes | None]] = []
        async with client.mirror("m/", on_change=seen.append) as live:
            assert live == {b"m/a": b"1"}
            written = await writer.txn([], [ops.put("m/b", "2"), ops.delete("m/a")])
            await live.wait_for(written.header.revision, timeout_s=20)
            assert (live["m/b"], live.get("m/a"), "m/b" in live, len(live)) == (b"2", None, True, 1)
            assert seen == [{b"m/a": b"1"}, {b"m/b": b"2", b"m/a": None}]
            elsewhere = await writer.put("n", "not ours")
            await live.wait_for(elsewhere.header.revision, timeout_s=20)
            assert live.snapshot() == (elsewhere.header.revision, {b"m/b": b"2"})
            with pytest.raises(TimeoutError):
                await live.wait_for(10**9, timeout_s=0.1)
            await client.close()
            with pytest.raises(ClosedError):
                live.get("m/b")

    through_proxy(member, body)


async def haunt(dice: random.Random, member: Member, proxy: Proxy) -> None:
    """Trouble the mirror's connection and the member itself, for as long as it may."""
    assert member.process is not None
    try:
        while True:
            await asyncio.sleep(dice.random() * 0.2)
            trouble = dice.choice(["cut", "reset", "refuse", "silence", "stop"])
            if trouble == "silence":
                proxy.swallow_answers(True)
            elif trouble == "stop":
                member.process.send_signal(signal.SIGSTOP)
            else:
                proxy.refusing = trouble == "refuse"
                proxy.cut(reset=trouble == "reset")
            await asyncio.sleep(dice.random() * 0.2)
            recover(member, proxy)
    finally:
        recover(member, proxy)


def recover(member: Member, proxy: Proxy) -> None:
    assert member.process is not None
    member.process.send_signal(signal.SIGCONT)
    proxy.swallow_answers(False)
    proxy.refusing = False


async def write(dice: random.Random, writer: Client, truth: dict[int, dict[bytes, bytes]]) -> int:
    """Change something; note what the store then holds, and return its revision."""
    known = dict(truth[max(truth)])
    keys = [b"m/%d" % dice.randrange(20) for _ in range(dice.choice([1, 1, 1, 5]))]
    if dice.random() < 0.05:
        revision = (await writer.delete("m/", prefix=True)).header.revision
        known = {}
    elif dice.random() < 0.1:
        revision = (await writer.put("elsewhere", "x")).header.revision
    else:
        new = {key: None if dice.random() < 0.3 else b"%f" % dice.random() for key in keys}
        parts = [ops.delete(key) if value is None else ops.put(key, value) for key, value in new.items()]
        revision = (await writer.txn([], parts)).header.revision
        known = {key: value for key, value in (known | new).items() if value is not None}
    truth[revision] = known
    if dice.random() < 0.05:
        # Etcd 3.5.1 forgets the deletions of the very revision that it compacts to, so that must be one without any.
        revision = (await writer.put("elsewhere", "x")).header.revision
        truth[revision] = known
        await writer.compact(revision)
    return revision


async def follow(seed: int, member: Member, writer: Client, client: Client, proxy: Proxy) -> int:
    """Write through trouble, and look at a mirror at each step; return how many revisions it has named."""
    dice = random.Random(seed)
    truth: dict[int, dict[bytes, bytes]] = {(await writer.put("elsewhere", "x")).header.revision: {}}
    named: list[tuple[int, dict[bytes, bytes]]] = []
    async with client.mirror("m/", on_change=lambda _: named.append(live.snapshot())) as live:
        haunting = asyncio.create_task(haunt(dice, member, proxy))
        revision = 0
        for _ in range(300):
            revision = await write(dice, writer, truth)
            named.append(live.snapshot())
        haunting.cancel()
        await asyncio.wait({haunting})
        await live.wait_for(revision, timeout_s=30)
        assert live.snapshot() == (revision, await store_at(writer, revision))
    assert truth[revision] == named[-1][1]
    assert [at for at, values in named if truth[at] != values] == [], f"seed {seed}"
    return len({at for at, _ in named})


def test_a_mirror_equals_the_store_at_each_revision(member: Member) -> None:
    seen = sum(through_proxy(member, partial(follow, seed, member)) for seed in range(SEED, SEED + ROUNDS))
    print(f"{ROUNDS} rounds from seed {SEED}: right at {seen} revisions")


def test_who_waits_for_a_mirror_hears_of_its_end(member: Member) -> None:
    async def body(writer: Client, client: Client, _: Proxy) -> None:
        async with client.mirror("m/") as live:
            waiting = asyncio.create_task(live.wait_for(live.revision + 1))
            await asyncio.sleep(0)
        await writer.put("m/a", "1")
        with pytest.raises(ClosedError):
            await asyncio.wait_for(waiting, 20)
        async with live:
            assert live == {b"m/a": b"1"}

    through_proxy(member, body)


def test_a_blocking_mirror(member: Member) -> None:
    with BlockingClient(member.endpoint) as client:
        client.delete("", prefix=True)
        for start in range(0, 2500, 100):  # more than a page
            client.txn([], [ops.put(f"m/{number:04}", "x") for number in range(start, start + 100)])
        with client.mirror("m/") as live:
            assert len(live) == 2500
            live.wait_for(client.delete("m/", prefix=True).header.revision, timeout_s=20)
            assert dict(live) == {}
            with pytest.raises(EtcdError):
                client.get("m/", revision=10**9)


def test_a_mirror_without_permission_says_so(member: Member) -> None:
    """It may read its keys at first, and then no more."""
    with BlockingClient(member.endpoint) as admin:
        admin.user_add("root", "pw")
        admin.user_grant_role("root", "root")
        admin.auth_enable()
        try:
            with BlockingClient(member.endpoint, user="root", password="pw") as root:
                root.role_add("reader")
                root.role_grant("reader", "read", "m/", prefix=True)
                root.user_add("alice", "pw")
                root.user_grant_role("alice", "reader")
                with BlockingClient(member.endpoint, user="alice", password="pw") as alice:
                    with pytest.raises(EtcdError), alice.mirror("other/"):
                        pass
                    with alice.mirror("m/") as live:
                        assert len(live) == 0
        finally:
            with BlockingClient(member.endpoint, user="root", password="pw") as root:
                root.auth_disable()
            for user in ("alice", "root"):
                admin.user_delete(user)
            admin.role_delete("reader")
