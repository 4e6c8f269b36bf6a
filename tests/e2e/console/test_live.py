"""The Live page loses no change unseen."""

import pytest

from quorate.client import BlockingClient
from quorate.client.ops import put
from quorate.console import live
from quorate.proto.kv_pb2 import Event, KeyValue
from tests.e2e.console.browser import Browser
from tests.e2e.console.pages import TEXT, navigate, put_many, shows
from tests.support.oracle import Member

MEMBER_FLAGS = ["--unsafe-no-fsync"]
KEYS = "[...document.querySelectorAll('.events .key')].map(each => each.textContent)"
NOTES = "[...document.querySelectorAll('.events .note')].map(each => each.textContent)"


@pytest.mark.process
@pytest.mark.tier("ci")
def test_burst_is_listed_whole_and_survives_a_visit_to_a_key(
    page: Browser, client: BlockingClient, member: Member
) -> None:
    navigate(page, "#/live?in=/burst/")
    shows(page, "Waiting for changes")
    put_many(member, "/burst/", 5000)
    page.until("document.querySelector('[role=status]').textContent === '5,000 changes so far'", 60)
    assert page.run("document.querySelector('.events time').textContent").startswith("arrived ")
    page.run("document.querySelector('main').scrollTop = 9000; document.querySelector('.events a').click()")
    page.until("document.querySelector('.value pre')")
    client.put("/burst/meanwhile", "")
    page.run("history.back()")
    page.until("document.querySelector('[role=status]').textContent === '5,001 changes so far'")
    assert sorted(page.run(KEYS)) == sorted([*(f"/burst/{number}" for number in range(5000)), "/burst/meanwhile"])
    assert page.run("document.querySelector('main').scrollTop") > 8000
    assert page.run(NOTES) == []
    page.click("Users")
    page.click("Live")
    page.until(f"{KEYS}.length === 5001")


@pytest.mark.process
@pytest.mark.tier("ci")
def test_changes_beyond_the_limit_are_counted_with_the_command_that_shows_them(
    page: Browser, client: BlockingClient, member: Member
) -> None:
    def write(batches: range) -> list[int]:
        return [client.txn([], [put(f"/many/{n}/{m}", "") for m in range(100)]).header.revision for n in batches]

    status = "document.querySelector('[role=status]').textContent"
    navigate(page, "#/live?in=/many/")
    shows(page, "Waiting for changes")
    (first,) = write(range(1))
    page.until(f"{status} === '100 changes so far'")
    page.click("Pause")
    write(range(1, 104))  # the console drops 300, and the page the first 100
    page.click("Resume")
    page.until(f"{status} === '10,400 changes so far'", 60)
    write(range(104, 105))
    page.until(f"{status} === '10,500 changes so far'", 60)
    assert len(set(page.run(KEYS))) == live.EVENTS_MAX
    command = f"etcdctl --endpoints={member.endpoint} watch --rev={first} --prefix /many/"
    assert page.run(NOTES) == [
        f"500 earlier changes dropped from this list, from revision {first:,}. To see them, run {command}"
    ]
    assert "/many/5/0" in page.run(KEYS)
    assert "may be missing" not in page.run(TEXT)


def test_buffer_is_bounded_in_bytes() -> None:
    buffer = live.Buffer()
    for revision in range(2, 602):
        buffer.add(Event(kv=KeyValue(key=bytes(50_000), value=bytes(60_000), mod_revision=revision)))
    assert sum(each.ByteSize() for each in buffer.events) < 2 * live.BYTES_MAX
    assert (buffer.dropped + len(buffer.events), buffer.dropped_from) == (600, 2)
    assert buffer.events[-1].kv.value == b""
