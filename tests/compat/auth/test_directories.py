"""Authentication stays enforced when a data directory moves between upstream etcd and Quorate."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compat.auth.users import Client, set_up, view, write_as_users
from tests.compat.members import SingleMember
from tests.support.oracle import Member

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    found = SingleMember("quorate", str(tmp_path / "data"))
    yield found
    found.close()


@pytest.mark.parametrize("flags", [[], ["--snapshot-count=20"]], ids=["from the WAL alone", "with snapshots"])
@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL], ids=["stopped", "killed"])
@pytest.mark.parametrize("first", ["quorate", "3.7"])
def test_auth_state_survives_switch_between_quorate_and_upstream(
    member: Member, first: str, how: int, flags: list[str]
) -> None:
    member.kind, member.flags = first, ["--bcrypt-cost=4", *flags]
    member.start()
    with Client(member) as client:
        set_up(client)
    for number in range(2):
        with Client(member) as client:
            write_as_users(client, number)
            before = view(client)
        member.stop(how)
        member.kind = "3.7" if member.kind == "quorate" else "quorate"
        member.start()
        with Client(member) as client:
            assert view(client) == before
