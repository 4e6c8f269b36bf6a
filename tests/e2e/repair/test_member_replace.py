"""End-to-end tests of `quorate member replace`.

More cases are covered in tests/unit/repair. Replacement with TLS is tested in tests/e2e/docs.
"""

import asyncio
import json
import shlex
import signal
import subprocess
from contextlib import closing
from typing import Any
from unittest.mock import Mock

import pytest

from quorate.client import BlockingClient
from quorate.client.errors import EtcdError
from quorate.ops.probe.access import Access
from quorate.ops.repair.replace import Replacement, prepare
from quorate.ops.repair.replace_plan import Request
from quorate.ops.repair.session import Session
from tests.e2e.cluster.load import Load
from tests.e2e.repair.support import KINDS, QUORATE, listed, quorate, start_with
from tests.support.cluster import Cluster, cluster
from tests.support.oracle import Member, environment, run
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

REPLACE = ("member", "replace", "--yes")


def finish(contact: Member, member: Member, *flags: str) -> None:
    """Run `quorate member replace`, start the new member, and run the command again to promote that member."""
    words = (*REPLACE, member.name, f"--peer-urls={member.peer_url}", *flags)
    start_with(member, quorate(contact, *words, "--no-wait").stdout)
    assert f"Promoted {member.name}." in quorate(contact, *words).stderr


@pytest.mark.parametrize("kind", KINDS)
def test_dead_member_is_replaced_despite_mistyped_url_and_interruption(kind: str) -> None:
    with cluster([kind] * 3) as made, Load(made):
        dead, contact = made.followers()
        before = listed(contact)
        dead.kill()
        assert "add --yes" in quorate(contact, "member", "replace", dead.name, status=1).stderr
        assert listed(contact) == before

        wrong = f"http://127.0.0.1:{free_port()}"
        assert wrong in quorate(contact, *REPLACE, dead.name, f"--peer-urls={wrong}", "--no-wait").stdout
        assert listed(contact)[wrong][1]

        words = [QUORATE, *REPLACE, dead.name, f"--peer-urls={dead.peer_url}", f"--endpoints={contact.url}"]
        pipe = subprocess.PIPE
        with subprocess.Popen(words, stdout=pipe, stderr=pipe, text=True, env=environment()) as process:
            assert process.stdout is not None
            try:
                settings = "".join([process.stdout.readline() for _ in range(4)])
            finally:
                process.send_signal(signal.SIGINT)
            resume = shlex.split(process.communicate(timeout=30)[1].splitlines()[-1])
        assert process.returncode == 128 + signal.SIGINT
        start_with(dead, settings)
        done = run(QUORATE, *resume[1:], "--yes", "-w", "json")
        assert [json.loads(line)["event"] for line in done.stdout.splitlines()][-1] == "done", done.stderr

        after = listed(contact)
        assert after.keys() == before.keys()
        assert after[dead.peer_url] != before[dead.peer_url]
        assert not any(is_learner for _, is_learner in after.values())
        assert "Nothing was changed" in quorate(contact, *REPLACE, dead.name).stderr
        assert listed(contact) == after


@pytest.mark.parametrize("kind", KINDS)
def test_dead_member_is_replaced_under_another_name_and_address(kind: str) -> None:
    with cluster([kind] * 3) as made, closing(Member(kind, name="m4")) as new:
        dead, contact = made.followers()
        dead.kill()
        words = (*REPLACE, dead.name, "--name=m4", f"--peer-urls={new.peer_url}")
        begun = quorate(contact, *words, "--no-wait")
        start_with(new, begun.stdout)
        assert (
            "Promoted m4. The cluster has 3 voters."
            in run(QUORATE, *shlex.split(begun.stderr.splitlines()[-1])[1:], "--yes").stderr
        )
        after = listed(contact)
        assert (dead.peer_url in after, after[new.peer_url][1]) == (False, False)
        assert "Nothing was changed" in quorate(contact, *words).stderr


class InterruptError(Exception):
    """Raised to simulate that `quorate member replace` is killed."""


class InterruptedSession(Session):
    """A session that is interrupted after its first successful change, before the command learns the result."""

    async def call(self, *args: Any, **options: Any) -> Any:
        await super().call(*args, **options)
        raise InterruptError


def one_step(made: Cluster, request: Request) -> None:
    async def step() -> None:
        session = InterruptedSession(Access([each.url for each in made.members]))
        try:
            replacement = Replacement(session, request, (await prepare(session, request))[1], Mock())
            await replacement.finish((await replacement.register()).id, 60)
        finally:
            await session.close()

    with pytest.raises(InterruptError):
        asyncio.run(step())


@pytest.mark.parametrize("size", [2, 3, 5])
@pytest.mark.parametrize("kind", KINDS)
def test_replacement_of_running_leader_resumes_after_interruption_at_each_step(kind: str, size: int) -> None:
    with cluster([kind] * size) as made, Load(made):
        old, contact = made.leader(), made.followers()[0]
        old_id = made.id_of(old)
        by_name = Request(old.name, (old.peer_url,))
        one_step(made, Request(old_id))
        assert made.leader() is not old
        one_step(made, Request(old_id))
        assert old.peer_url not in listed(contact)
        assert "no member has the ID" in quorate(contact, *REPLACE, old_id.zfill(16), status=1).stderr
        assert "give --peer-urls" in quorate(contact, *REPLACE, old.name, status=1).stderr
        old.stop()
        one_step(made, by_name)
        added = listed(contact)[old.peer_url]
        start_with(old, quorate(contact, *REPLACE, old.name, f"--peer-urls={old.peer_url}", "--no-wait").stdout)
        one_step(made, by_name)
        assert "Nothing was changed" in quorate(contact, *REPLACE, old.name, f"--peer-urls={old.peer_url}").stderr
        assert added[1]
        assert listed(contact)[old.peer_url] == (added[0], False)


@pytest.mark.parametrize("kind", KINDS)
def test_member_that_is_the_only_given_endpoint_can_be_replaced(kind: str) -> None:
    with cluster([kind] * 3) as made, Load(made):
        old = made.leader()
        done = quorate(old, *REPLACE, made.id_of(old), "--no-wait")
        resume = shlex.split(done.stderr.splitlines()[-1])
        assert old.url not in resume[-1]
        start_with(old, done.stdout)
        assert "The cluster has 3 voters" in run(QUORATE, *resume[1:], "--yes").stderr


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("kind", KINDS)
def test_replace_is_refused_when_quorum_is_at_risk_or_lost(kind: str, size: int) -> None:
    with cluster([kind] * size) as made, Load(made):
        contact, (last, *others) = made.leader(), made.followers()
        dead, before, last_id = others[: size // 2], listed(contact), made.id_of(last)
        for member in dead:
            member.kill()
        refusal = quorate(contact, *REPLACE, last_id, status=1).stderr
        assert "could lose quorum" in refusal
        assert all(f"{member.name} (cannot connect" in refusal for member in dead)

        last.kill()
        refusal = quorate(contact, *REPLACE, last.name, status=2).stderr
        assert f"quorum lost: {size // 2} of {size} voters are up. First bring back 1 of" in refusal
        last.start()
        assert listed(contact) == before
        for member in dead:
            finish(contact, member)


@pytest.mark.parametrize("kind", KINDS)
def test_replace_grows_cluster_from_one_voter_to_five_with_authentication(kind: str) -> None:
    with cluster([kind]) as made:
        (first,) = made.members
        assert "only voter" in quorate(first, *REPLACE, made.id_of(first), status=1).stderr
        for words in (("put", "kept", "yes"), ("user", "add", "root:secret"), ("auth", "enable")):
            made.ctl(first, *words)
        for number in range(2, 6):
            made.members.append(Member(kind, name=f"m{number}"))
            finish(first, made.members[-1], "--user=root:secret")
        assert made.ctl(made.members[-1], "--user=root:secret", "get", "kept") == "kept\nyes\n"
        assert "secret" not in quorate(first, *REPLACE, "m5", "--user=root:secret").stderr
        assert "authentication failed" in quorate(first, *REPLACE, "m5", "--user=root:wrong", status=1).stderr


@pytest.mark.parametrize("kind", KINDS)
def test_learner_that_advertises_a_mistyped_url_is_not_promoted(kind: str) -> None:
    with cluster([kind]) as made:
        first, new = made.members[0], Member(kind, name="m2")
        made.members.append(new)
        new.peer_listen_port = free_port()
        words = (*REPLACE, "m2", f"--peer-urls={new.peer_url}")
        start_with(new, quorate(first, *words, "--no-wait").stdout)
        until(lambda: "m2" in made.ctl(first, "member", "list"), 30)
        assert "Is that URL correct?" in quorate(first, *words, "--timeout=2s", status=1).stderr
        assert listed(first)[new.peer_url][1]
        new.peer_port = new.peer_listen_port
        finish(first, new)


@pytest.mark.parametrize("kind", KINDS)
def test_replace_disarms_the_nospace_alarm_of_the_removed_member(kind: str) -> None:
    made = Cluster([kind] * 3)
    contact, _, full = made.members
    full.flags.append("--quota-backend-bytes=200000")
    try:
        made.start()
        with BlockingClient(full.endpoint) as client, pytest.raises(EtcdError, match="space exceeded"):
            client.put("big", "x" * 300_000)
        assert "NOSPACE" in made.ctl(contact, "alarm", "list")
        full.kill()
        full.flags.clear()
        finish(contact, full)
        made.ctl(contact, "put", "after", "yes")
    finally:
        made.close()
