"""End-to-end tests of `quorate member remove`."""

import pytest

from quorate.client import BlockingClient
from tests.e2e.repair.support import KINDS, listed, quorate
from tests.support.cluster import cluster
from tests.support.ports import free_port

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

REMOVE = ("member", "remove", "--yes")


@pytest.mark.parametrize("kind", KINDS)
def test_five_members_shrink_to_three_and_to_one_through_one_endpoint(kind):
    with cluster([kind] * 5) as made:
        contact, dead, *others = made.followers()
        leader = made.leader().name
        names = [each.name for each in others]
        dead.kill()
        assert "without quorum" in quorate(contact, *REMOVE, leader, *names, status=1).stderr
        assert "no voter" in quorate(contact, *REMOVE, *[each.name for each in made.members], status=1).stderr
        assert "add --yes" in quorate(contact, "member", "remove", leader, status=1).stderr
        assert len(listed(contact)) == 5

        said = quorate(contact, *REMOVE, leader, dead.name).stderr
        assert said.index(f"Removed {dead.name}") < said.index("Moved leadership") < said.index(f"Removed {leader}")
        assert len(listed(contact)) == 3
        assert f"{leader} is not a member" in quorate(contact, *REMOVE, leader, *names).stderr
        assert list(listed(contact)) == [contact.peer_url]

        with BlockingClient(contact.endpoint) as client:
            client.member_add([f"http://localhost:{free_port()}"], learner=True)
        assert "Removed" not in quorate(contact, *REMOVE, "local", *names).stderr
        quorate(contact, *REMOVE, "localhost")
        assert list(listed(contact)) == [contact.peer_url]
