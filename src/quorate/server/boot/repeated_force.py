"""Decides about a `--force-new-cluster` that the member's previous start had too.

Such a flag was probably forgotten, and obeying it would discard what the other members have written since. But a
manager of two machines passes it after each failure of the other machine. So it is obeyed if no write can be lost:

    condition                               without it
    --------------------------------------  ------------------------------------------------------------------
    the member has been forced before       two voters that share the flag would each form a cluster
    its WAL reaches its database            the lost end may hold acknowledged writes, or add a voter
    it is a voter                           a learner may lag
    it lists at most two voters             the other voters are a quorum, and may have written without it
    no other voter answers                  a healthy member would be removed

The third and fourth must hold before and after each unapplied membership change, which the others may have applied.

A flag is not repeated if the previous start was not this member's: that of a copy at a new address, or one whose data
has since been replaced by a backup from before the forcing.
"""

from dataclasses import dataclass
from typing import Final

from quorate.base.units import SECOND
from quorate.membership.v2store import Membership
from quorate.server.boot.join import PeerProbe

ANSWER_LIMIT_NS: Final = 5 * SECOND  # a peer that is still loading its data accepts the connection, and answers late
IGNORING: Final = "ignoring --force-new-cluster; remove the flag"
ADVICE: Final = "to force a new cluster again, start the member once without the flag, and then with it"


@dataclass
class PreviousStart:
    """What is known about a previous start with the flag."""

    forced_id: int  # the member that has been forced in this data directory, or 0
    index: int  # the data has reached it since
    was_elsewhere: bool  # this start has none of its peer and client URLs, and lists only itself

    def is_another(self, last_index: int, is_registered: bool) -> bool:
        """Return whether it does not count. `is_registered` says whether the member list has this start's peer URL."""
        return last_index < self.index or (self.was_elsewhere and not is_registered)


def reason_to_ignore(
    own_id: int, forced_id: int, has_whole_wal: bool, lists: list[Membership], is_answered: bool
) -> str:
    """Return why the repeated flag is ignored, or "" if it is obeyed.

    `forced_id` is the member that has been forced in this data directory, or 0. `lists` are `unapplied.memberships`.
    `is_answered` says whether one of their other voters answers.
    """
    voters = [{each.id for each in listed.members.values() if not each.is_learner} for listed in lists]
    if forced_id != own_id:
        return "this member has never been forced"
    if not has_whole_wal:
        return "this member's WAL ends before its database"
    if any(own_id not in each for each in voters):
        return "this member may not be a voter"
    if any(len(each) > 2 for each in voters):
        return "the other voters may have acknowledged writes without this member"
    return "the other voter is running" if is_answered else ""


def other_voter_answers(own_id: int, lists: list[Membership], probe: PeerProbe) -> bool:
    """Return whether anything answers at another voter's peer URL, even a member that waits to start. Blocks."""
    others = [each for listed in lists for each in listed.members.values() if each.id != own_id and not each.is_learner]
    urls = sorted({url for each in others for url in each.peer_urls})
    return any(answer is not None for answer in probe.get(urls, "/version", ANSWER_LIMIT_NS))
