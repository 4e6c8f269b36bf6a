"""End-to-end tests of `quorate member add`. More cases are covered in tests/unit/repair."""

import pytest

from tests.e2e.repair.support import KINDS, listed, quorate, start_with
from tests.support.cluster import NO_RECONFIG_CHECK, cluster
from tests.support.oracle import Member

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]


@pytest.mark.parametrize("kind", KINDS)
def test_member_is_added_in_two_runs_and_never_removed(kind: str) -> None:
    with cluster([kind] * 2, [NO_RECONFIG_CHECK]) as made:
        contact, new = made.leader(), Member(kind, name="m3")
        words = ("member", "add", "--yes", new.name, f"--peer-urls={new.peer_url}")
        assert "needs --peer-urls" in quorate(contact, *words[:-1], status=128).stderr
        made.members.append(new)
        first = quorate(contact, *words, "--no-wait")
        assert "quorate member add m3 " in first.stderr
        assert quorate(contact, *words, "--no-wait").stdout == first.stdout
        start_with(new, first.stdout)
        assert "Promoted m3. The cluster has 3 voters." in quorate(contact, *words).stderr
        after = listed(contact)
        assert not after[new.peer_url][1]
        assert "Nothing was changed" in quorate(contact, *words).stderr
        new.kill()
        assert "quorate member replace m3 " in quorate(contact, *words, status=1).stderr
        assert listed(contact) == after
