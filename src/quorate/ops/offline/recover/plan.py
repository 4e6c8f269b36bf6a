"""Chooses the survivor with the most complete Raft log, and decides whether acknowledged writes may be lost."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import permutations
from typing import Final

from quorate.membership.member import Member, hex_id
from quorate.ops.offline.files import BackupError
from quorate.ops.offline.recover.survivor import Survivor

DEFAULT_BUMP: Final = 1_000_000_000
MAX_BUMP: Final = 1 << 50
TERM_GAP: Final = 100_000
"""The new term is this much higher, so that Raft ignores even former members that the survivor never heard of."""


@dataclass(frozen=True)
class Plan:
    """The survivors of one cluster, best first."""

    survivors: list[Survivor]

    @property
    def best(self) -> Survivor:
        return self.survivors[0]

    @property
    def is_done(self) -> bool:
        """Whether the best survivor is the only voter, and therefore needs no other member for quorum."""
        return self.best.voters == {self.best.member_id} and not self.best.is_changing

    @property
    def quorum(self) -> int:
        return len(self.best.voters) // 2 + 1

    @property
    def missing_voters(self) -> set[int]:
        """The IDs of the voters that were not inspected, or that may have been emptied.

        A member that starts on an empty disk gets its old ID, and writes the entries of term 1 without any leader.
        """
        return self.best.voters - {each.member_id for each in self.survivors if each.last_term > 1}

    @property
    def has_quorum(self) -> bool:
        """Whether the survivors could form a quorum, so that it would be enough to start them."""
        return len(self.best.voters) - len(self.missing_voters) >= self.quorum

    @property
    def may_lose_writes(self) -> bool:
        """Whether a write may have been committed without any survivor. It takes a quorum of the other voters."""
        return len(self.missing_voters) >= self.quorum or self.best.is_changing or self.best.own is None

    @property
    def default_bump(self) -> int:
        """The revision bump. If writes may be lost, clients may have seen revisions that must not be used again."""
        return DEFAULT_BUMP if self.may_lose_writes else 0

    @property
    def new_term(self) -> int:
        return max(each.term for each in self.survivors) + TERM_GAP

    @property
    def former_members(self) -> list[Member]:
        """The other members, by name, according to the best survivor that lists any."""
        lists = ([one for one in each.members if one.id != self.best.member_id] for each in self.survivors)
        return sorted(next(filter(None, lists), []), key=lambda member: member.name)


def make_plan(survivors: list[Survivor]) -> Plan:
    """Rank survivors as a Raft election does. Raises BackupError if they cannot be compared or have no data.

    Equal logs are ranked the same way on every machine. Otherwise two machines could each choose their own member.
    Copies of one member's directory keep their order.
    """
    places = {each.cluster_id: _place(each) for each in survivors}
    if len(places) > 1:
        named = ", ".join(f"{hex_id(cluster_id)} ({place})" for cluster_id, place in places.items())
        raise BackupError(f"the survivors belong to different clusters: {named}; pass those of one cluster only")
    _check_one_history(survivors)

    def rank(one: Survivor) -> tuple[bool, int, int, bool, int]:
        # A deposed leader's last term can be the highest, although a later leader has committed a longer log.
        is_superseded = any(each.commit_index > one.last_index for each in survivors)
        return is_superseded, -one.last_term, -one.last_index, one.member_id not in one.voters, one.member_id

    ranked = sorted(survivors, key=rank)
    if not ranked[0].members:
        raise BackupError("no survivor has any data; restore a backup instead (see `quorate restore --help`)")
    return Plan(ranked)


def _check_one_history(survivors: list[Survivor]) -> None:
    """Raise BackupError if a log of a later term ends before the entries that were committed in earlier terms.

    Raft's leader completeness rules that out within one cluster. Positions cannot show which side has the wanted data.
    """
    for old, new in permutations(survivors, 2):
        if new.last_term > old.term and new.last_index < old.commit_index:
            raise BackupError(
                f"the survivors have different histories: {_place(old)} has committed {old.commit_index} entries by "
                f"term {old.term}, but the log of {_place(new)} ends at index {new.last_index} in term "
                f"{new.last_term}. One of them was probably emptied, restored or already recovered. Nothing was "
                "changed. Compare their keys with `quorate utl snapshot status -w table DATA_DIR/member/snap/db`, "
                "and pass only the survivors that have your data"
            )


def _place(survivor: Survivor) -> str:
    return f"{survivor.host}:{survivor.data_dir}"
