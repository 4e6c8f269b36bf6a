"""The rules about a running member's addresses, as pure functions of reports. `presence` and `twins` use them.

    Rule       Evidence                                               Action
    --------   ----------------------------------------------------   -----------------------------------------------
    Copy       the member has peers, and another process answers      record that, exit, and stay out until a person
               with its ID at its registered URLs                     acts, for example with --force-new-cluster
    Twin       a sole member may yield, and another process with      the same as for a copy
               its IDs or registered URLs answers that it never
               yields, or that it may too and has an earlier name
    Outdated   an entry of --initial-cluster once matched the         ignore the entry: `member update` came later
               member list, and only the list has changed since
    Move       a member's and a quorum's settings give it new URLs,   dial those; as the leader, update the member
               it answers there, and no other process answers with    list
               its ID at the old ones
    Majority   a majority has moved, and not in a rolling move, so    they abandon every URL that their settings
               these members may be clones                            replace; a member left there ignores them
    Swap       moved members hold each other's new URLs               give one of them a temporary URL first

A move is rolling from when a member that has moved sees a quorum run at the registered URLs, until no voter runs there.
The clones of a majority that start together cannot see that, because one of those members would be an original.

Twins cannot all yield. Their order is fixed, and a member that has reported KEEPS does so again after a restart with
the same settings. So each member that yields leaves one that ranks higher, even if the response was out of date.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from quorate.auto_membership.decisions import Listed, Reports, parse_listed, same_cluster
from quorate.auto_membership.report import EMPTY, KEEPS, MAY_YIELD, RUNNING, PeerReport
from quorate.membership.member import Member
from quorate.server.boot.initial_cluster import parking_url


def urls_to_ask(members: list[Member], abandoned: list[Member]) -> dict[int, list[str]]:
    """Return the registered URLs at which an original counts, by ID. The copy of a sole member has no peer to harm."""
    return {each.id: each.peer_urls for each in members if len(members) > 1 and _entry(each) not in abandoned}


def leads_to(process: PeerReport, urls: list[str], reports: Reports) -> bool:
    """Return whether a process answers at one of the URLs."""
    return any(reports[url].token == process.token for url in urls if url in reports)


def is_copy(process: PeerReport, registered: list[str], reports: Reports) -> bool:
    """Return whether a member's registered URLs lead to another process with its ID, and not to the given one."""
    there = [each for url, each in reports.items() if url in registered and each.phase != EMPTY]
    claimed = any((each.member_id, each.cluster_id) == (process.member_id, process.cluster_id) for each in there)
    return claimed and not leads_to(process, registered, reports)


def is_twin(own: PeerReport, other: PeerReport) -> bool:
    """Return whether a report is from another running process in this member's place. Upstream etcd reports no ID.

    A restore derives the IDs from the peer URLs and the file, so twins from different files share only those URLs.
    """
    same_ids = (other.cluster_id, other.member_id) == (own.cluster_id, own.member_id)
    urls = _registered_urls(own)
    same_urls = bool(urls) and urls == _registered_urls(other)
    return other.phase == RUNNING and (same_ids or same_urls) and other.token != own.token


def _registered_urls(report: PeerReport) -> list[str]:
    return next((sorted(each.peer_urls) for each in report.members if each.id == report.member_id), [])


def must_yield(own: PeerReport, other: PeerReport) -> bool:
    """Return whether a member must stop serving because of a twin."""
    is_later = (own.name, own.peer_urls) > (other.name, other.peer_urls)
    outranked = other.standing == KEEPS or (other.standing == MAY_YIELD and is_later)
    return is_twin(own, other) and own.standing == MAY_YIELD and outranked


def current_settings(members: list[Member], listed: Listed, matched: Listed) -> tuple[Listed, Listed]:
    """Return --initial-cluster without its outdated entries, and the next `State.initial_cluster`."""
    registered = {member.name: sorted(member.peer_urls) for member in members}
    listed = {name: sorted(urls) for name, urls in listed.items()}
    current = {name: urls for name, urls in listed.items() if urls == registered.get(name)}
    changed = {name: urls for name, urls in listed.items() if urls != sorted(matched.get(name, []))}
    return {**changed, **current}, {**{name: urls for name, urls in listed.items() if name not in changed}, **current}


@dataclass
class Moves:
    """What a member concludes about changed addresses."""

    urls: dict[int, list[str]]
    """The new URLs by member ID, in the order in which the leader should register them."""

    abandoned: list[Member]
    """The next value of `State.outdated`."""

    rolling: bool = False


def decide_moves(own: PeerReport, members: list[Member], abandoned: list[Member], reports: Reports) -> Moves:
    """Return what follows from the responses of all registered, listed and announced URLs."""
    peers = same_cluster(own, reports)
    voters = [member for member in members if not member.is_learner]
    agreed = _agreed_urls(members, {report.member_id: report for report in (*peers.values(), own)})
    moved = _moved_members(members, agreed, peers, reports)
    running = sum(_runs_as_registered(voter, peers) for voter in voters)
    sees_quorum = own.moving and 2 * running > len(voters)
    interrupted = bool(abandoned) or (own.moving and running == 0)
    rolling = not interrupted and (sees_quorum or any(report.rolling for report in (own, *moved.values())))
    if not rolling and agreed.get(own.member_id, own.peer_urls) != own.peer_urls:
        return Moves({}, abandoned)  # they expect another process in this one's place
    if not rolling and 2 * sum(voter.id in moved for voter in voters) > len(voters):
        abandoned = abandoned + [_entry(member) for member in members if member.id in agreed]
    moves, listed = Moves({}, [], rolling), parse_listed(own.initial_cluster)
    # Absent members come first, because the update of a moved one hides the majority from a peer that has not seen it.
    for member in sorted(members, key=lambda member: member.id in moved):
        urls = sorted(agreed.get(member.id) or listed.get(member.name, member.peer_urls))
        if _entry(member) in abandoned and urls != sorted(member.peer_urls):
            moves.abandoned.append(_entry(member))
            moves.urls[member.id] = urls
        elif member.id in moved:
            moves.urls[member.id] = urls
    return moves


def _moved_members(
    members: list[Member], agreed: Mapping[int, list[str]], peers: Reports, reports: Reports
) -> dict[int, PeerReport]:
    return {
        member.id: report
        for member in members
        for url, report in peers.items()
        if report.moving and (report.member_id, report.peer_urls) == (member.id, agreed.get(member.id))
        if url in report.peer_urls and not is_copy(report, member.peer_urls, reports)
    }


def _entry(member: Member) -> Member:
    return Member(member.id, member.peer_urls)


def _runs_as_registered(member: Member, peers: Reports) -> bool:
    # A peer without --auto-membership reports no member ID.
    return any(peers[url].member_id in (0, member.id) for url in member.peer_urls if url in peers)


def _agreed_urls(members: list[Member], reports: Mapping[int, PeerReport]) -> dict[int, list[str]]:
    """Return the URLs that a quorum's --initial-cluster gives to members instead of their registered ones, by ID."""
    voters = [member.id for member in members if not member.is_learner]
    lists = [parse_listed(reports[voter].initial_cluster) for voter in voters if voter in reports]
    agreed = {}
    for member in members:
        votes = Counter(tuple(sorted(listed[member.name])) for listed in lists if member.name in listed)
        for urls, count in votes.items():
            if 2 * count > len(voters) and list(urls) != sorted(member.peer_urls):
                agreed[member.id] = list(urls)
    return agreed


def next_update(members: list[Member], moved: Mapping[int, list[str]]) -> Member | None:
    """Return a move to URLs that are free. After a swap there is none, so one member gets a temporary URL first."""
    holders = {
        member_id: [each.id for each in members if each.id != member_id and not set(urls).isdisjoint(each.peer_urls)]
        for member_id, urls in moved.items()
    }
    if free := [member_id for member_id in moved if not holders[member_id]]:
        return Member(free[0], moved[free[0]])
    blocking = [each for ids in holders.values() if all(each in moved for each in ids) for each in ids]
    parked = [Member(each, [parking_url(each, moved[each][0])]) for each in blocking]
    return parked[0] if parked else None
