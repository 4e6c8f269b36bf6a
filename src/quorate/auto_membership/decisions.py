"""Every rule of automatic membership, as pure functions of the members' reports. The first matching row applies.

    Phase     Evidence                                                  Action
    -------   -------------------------------------------------------   ------------------------------------------
    EMPTY     peers run different clusters                              WAIT
              the cluster has removed this disk's ID                    NEW_ID
              the cluster lists this disk's ID                          FOUND if it is a founder, otherwise JOIN
              every running peer lists its URLs as added by hand        JOIN under that ID
              a peer runs a cluster                                     ASK its leader, and remember the cluster
              a peer is silent, has data, or has another list           WAIT
              a member has not read its archive                         CHECK_ARCHIVE or WAIT
              there is a backup, but it may not be restored             WAIT
              there is no backup, but a member remembers a cluster      WAIT
              not all members have promised the same plan               WAIT, and promise the plan
              there is a backup                                         RESTORE on one member; the others WAIT
              otherwise                                                 FOUND
    STARTING  --force-new-cluster, and a quorum with data responds      start without the flag (`has_quorum`)
              otherwise                                                 start
    RUNNING   the URLs in question do not confirm the empty joiner      WAIT
    (leader)  a member has the joiner's name or URL                     REMOVE it
              otherwise                                                 ADD it as a learner, within --max-learners
              a learner confirms that it is ready                       promote it (`is_ready`)
    REMOVED   any                                                       stay out until the directory is emptied

An empty member draws a random member ID, so an emptied disk never votes under an old one. A plan is the set of all
founders' IDs, from which the cluster ID follows. Two plans cannot both be carried out while a disk of the first
survives: each needs the promise of every member, and a member that has started promises nothing more. A promise need
not be stored, because it changes only when a disk does, and an emptied disk never returns to its old ID.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from quorate.auto_membership.report import EMPTY, RUNNING, SILENT, STARTING, Report
from quorate.membership.member import Member, compute_cluster_id, hex_id

Reports = Mapping[str, Report]
"""The responses of one round of requests, by peer URL."""

Listed = Mapping[str, list[str]]
"""--initial-cluster: peer URLs by name."""


class Action(Enum):
    """The actions of the table above."""

    WAIT = auto()
    NEW_ID = auto()
    FOUND = auto()
    JOIN = auto()
    ASK = auto()
    CHECK_ARCHIVE = auto()
    RESTORE = auto()
    REMOVE = auto()
    ADD = auto()


@dataclass
class Decision:
    """An action and its arguments. `reason` tells the operator what the member is waiting for."""

    action: Action
    reason: str = ""
    cluster_id: int = 0
    member_id: int = 0
    members: list[Member] = field(default_factory=list)
    plan: str = ""


# -- An empty member


def decide_empty(own: Report, listed: Listed, reports: Reports) -> Decision:
    """Return the next step of an empty member. `reports` also has unlisted peers that have contacted it."""
    running = {url: report for url, report in reports.items() if report.phase == RUNNING}
    if len({report.cluster_id for report in running.values()}) > 1:
        clusters = ", ".join(f"{url} is in {hex_id(report.cluster_id)}" for url, report in running.items())
        return Decision(Action.WAIT, f"peers are in different clusters: {clusters}; stop the wrong ones")
    if running:
        return _join(own, list(running.values()))
    founders = {name: own if name == own.name else _response(urls, reports) for name, urls in sorted(listed.items())}
    listed_urls = {url for urls in listed.values() for url in urls}
    unlisted = {url: report for url, report in reports.items() if url not in listed_urls}
    obstacles = [_not_empty(name, report) or _mismatch(own, name, report) for name, report in founders.items()]
    obstacles += [_not_empty(url, report) for url, report in unlisted.items()]
    if any(obstacles):
        rule = "a new cluster forms only when every member of --initial-cluster reports that it is empty"
        return Decision(Action.WAIT, "; ".join([*filter(None, obstacles), rule]))
    return _found(own, listed, list(founders.values()), list(unlisted.values()))


def _join(own: Report, running: list[Report]) -> Decision:
    cluster_id = running[0].cluster_id
    if any(report.caller_removed for report in running):
        return Decision(Action.NEW_ID, "the cluster removed this member before its first start", cluster_id)
    for report in running:
        ids = [member.id for member in report.members]
        if own.member_id in ids:
            action = Action.FOUND if compute_cluster_id(ids) == cluster_id else Action.JOIN
            return Decision(action, "", cluster_id, own.member_id, report.members)
    added = {_added_by_hand(own, report) for report in running}
    if len(added) == 1 and 0 not in added:
        return Decision(Action.JOIN, "", cluster_id, added.pop(), running[0].members)
    leader = next((report for report in running if report.leading), None)
    if leader is not None:
        reason = f"has not admitted this member yet: {leader.note}" if leader.note else "is admitting this member"
    elif all(report.member_id for report in running):
        survivors = ", ".join(sorted({each.name for each in running}))
        reason = (
            "has no leader that responds; start its other members, or if a majority has lost its data, stop all "
            f"survivors ({survivors}) and run `quorate recover`, with a --report of each if there are several"
        )
    else:
        reason = "has no leader with --auto-membership; set it on all members, or run `quorate member replace`"
    return Decision(Action.ASK, f"cluster {hex_id(cluster_id)} {reason}", cluster_id)


def _added_by_hand(own: Report, report: Report) -> int:
    """Return the unused ID that `member add` gave to this member's URLs, or 0. Automatic additions have a name."""
    return next((each.id for each in report.members if not each.name and sorted(each.peer_urls) == own.peer_urls), 0)


def _response(urls: Iterable[str], reports: Reports) -> Report:
    """Return the report of a member that may have several URLs."""
    responses = [reports[url] for url in urls if url in reports]
    return min(responses, key=lambda report: report.phase == SILENT, default=Report())


def _not_empty(name: str, report: Report) -> str:
    if report.phase == SILENT:
        return f"{name} does not respond ({report.note})"
    return "" if report.phase == EMPTY else report.note or f"{name} has data ({report.phase})"


def _mismatch(own: Report, name: str, report: Report) -> str:
    if report.name != name:
        return f"the peer URL of {name} leads to {report.name}"
    if report.initial_cluster != own.initial_cluster:
        return f"{name} has another --initial-cluster ({report.initial_cluster})"
    if report is not own and report.member_id == own.member_id:
        return f"the data directory of {name} is a copy of this member's; empty it"
    return ""


def _found(own: Report, listed: Listed, founders: list[Report], unlisted: list[Report]) -> Decision:
    """Decide for a member whose peers are all empty."""
    if not own.archive_checked:
        return Decision(Action.CHECK_ARCHIVE, "all members are empty; checking --backup-url for backups")
    for report in founders:
        if not report.archive_checked:
            return Decision(Action.WAIT, report.note or f"all members are empty; {report.name} is reading --backup-url")
    newest = max(founders, key=lambda report: (report.backup, report.may_restore))
    if newest.backup and not newest.may_restore:
        advice = "set --backup-restore-if-empty to restore it, or use another --backup-url to start empty"
        return Decision(Action.WAIT, f"all members are empty, but --backup-url holds a backup; {advice}")
    witness = next((report for report in (*founders, *unlisted) if report.cluster_id), None)
    if witness is not None and not newest.backup:
        seen = f"{witness.name} has seen cluster {hex_id(witness.cluster_id)}"
        advice = "bring back its data, or to start empty, stop all members and empty their data directories"
        return Decision(Action.WAIT, f"all members are empty, but {seen}; {advice}")
    cluster_id = compute_cluster_id([report.member_id for report in founders])
    plan = hex_id(cluster_id) + (f" restored by {newest.name}" if newest.backup else "")
    if pending := [report.name for report in founders if report.plan != plan]:
        return Decision(Action.WAIT, f"all members are empty; {', '.join(pending)} must still agree", plan=plan)
    if newest.backup:
        action = Action.RESTORE if newest is own else Action.WAIT
        return Decision(action, f"{newest.name} is restoring the cluster from --backup-url", plan=plan)
    members = [Member(report.member_id, listed[report.name], report.name) for report in founders]
    return Decision(Action.FOUND, "", cluster_id, own.member_id, members, plan)


# -- A member with data and --force-new-cluster


def has_quorum(own: Report, listed: Listed, reports: Reports) -> bool:
    """Return whether a cluster lists this member, and a majority of its voters is up with data, counting this one."""
    alive = {*own.peer_urls, *(url for url, report in reports.items() if report.phase in (RUNNING, STARTING))}
    views = [report.members for report in reports.values() if report.members]
    if not views and len(listed) > 1:  # all members may be starting with the flag
        views = [[Member(0, urls) for urls in listed.values()]]
    for members in views:
        votes = [not alive.isdisjoint(member.peer_urls) for member in members if not member.is_learner]
        if any(_shares_url(member, own) for member in members) and 2 * sum(votes) > len(votes):
            return True
    return False


# -- The leader


def urls_to_confirm(joiner: Report, members: list[Member]) -> list[str]:
    """Return the URLs that must confirm a joiner: those of the member that it replaces, or else its own."""
    return (_replaced(joiner, members) or joiner).peer_urls


def decide_admission(joiner: Report, members: list[Member], max_learners: int, reports: Reports) -> Decision:
    """Return the leader's next step for a joiner. `reports` are fresh responses from `urls_to_confirm`."""
    if any(member.id == joiner.member_id for member in members):
        return Decision(Action.WAIT)
    old, urls = _replaced(joiner, members), urls_to_confirm(joiner, members)
    learners = [member.name or hex_id(member.id) for member in members if member.is_learner]
    if old is None and len(learners) >= max_learners:
        return Decision(Action.WAIT, f"--max-learners is reached; {', '.join(learners)} must be promoted or removed")
    answers = {(each.phase, each.member_id) for url, each in reports.items() if url in urls and each.phase != SILENT}
    if answers == {(EMPTY, joiner.member_id)}:
        return Decision(Action.ADD) if old is None else Decision(Action.REMOVE, member_id=old.id)
    silence = f"does not respond ({_response(urls, reports).note})"
    problem = "leads to another member; check --name" if answers else silence
    reason = f"from the leader, {','.join(urls)} {problem}"
    if old is not None and not _shares_url(old, joiner):
        reason += f"; if the member named {old.name} there is gone, run `etcdctl member remove {hex_id(old.id)}`"
    return Decision(Action.WAIT, reason)


def is_ready(learner: Member, reports: Reports) -> bool:
    """Return whether a learner still has its disk, and has applied the log up to its own start."""
    return any(report.member_id == learner.id and report.ready for report in reports.values())


def _replaced(joiner: Report, members: list[Member]) -> Member | None:
    return next((member for member in members if member.name == joiner.name or _shares_url(member, joiner)), None)


def _shares_url(member: Member, report: Report) -> bool:
    return not set(member.peer_urls).isdisjoint(report.peer_urls)
