"""Compare the members' users, roles and auth revisions, which HashKV does not cover.

Only etcd's Auth RPCs are used. They are linearizable, and each member responds from its own state, so a lagging member
delays its response but never returns an old one. On upstream etcd each call is a Raft log entry, so their number is
limited. Password hashes cannot be read.

The calls cannot name a revision, so a change between two of them looks like a difference. A scan therefore only
collects suspects. These are read again between two rounds of AuthStatus. Every change alters a member's status, so if
both rounds are equal, all responses between them describe one position in the Raft log.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from google.protobuf.message import DecodeError

from quorate.base.permissions import Grant, conflicts, grants_of
from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.errors import ROLE_NOT_FOUND, UNAVAILABLE, USER_NOT_FOUND

USER, ROLE = "user", "role"
SUBJECT = "users and roles"  # begins the lines that say what was not checked
MAX_SCANNED = 5000  # users and roles that are read from each member
MAX_SCAN_S = 10.0  # the time after which the scan, and then the confirmation, starts no further batch
BATCH_SIZE = 16  # calls in flight to each member
MAX_DIFFERENCES = 3  # users and roles that are confirmed and reported
ATTEMPTS = 5  # to find a moment at which users and roles do not change
RETRY_S = 0.1

_CHANGING = f"{SUBJECT}: they kept changing during the comparison; run doctor again"


class Status(NamedTuple):
    """A member's response to AuthStatus."""

    enabled: bool
    revision: int


class Name(NamedTuple):
    """The name of a user or a role."""

    kind: str  # USER or ROLE
    text: str


Content = tuple[str | Grant, ...] | None
"""A user's roles, or a role's permissions, in their stored order. None if the user or role does not exist."""


@dataclass(frozen=True)
class Difference:
    """A user or role that differs between members."""

    name: Name
    contents: dict[str, Content]  # by `MemberState.label`


class Conflict(NamedTuple):
    """The entries of a role that give different types of access to one range."""

    role: str
    entries: list[Grant]


@dataclass
class AuthComparison:
    """What the comparison found. It is empty if none was made."""

    statuses: dict[str, Status] = field(default_factory=dict)  # by label, at one position in the Raft log
    differences: list[Difference] = field(default_factory=list)
    unconfirmed: int = 0  # further users and roles that seemed to differ
    unknown: list[str] = field(default_factory=list)  # what could not be compared, with the reason and without names
    has_names: bool = True  # whether a report may show names and keys

    def differs(self) -> bool:
        return bool(self.differences) or len(set(self.statuses.values())) > 1

    def anonymous(self) -> AuthComparison:
        return replace(self, has_names=False)


def supports_auth_status(versions: Sequence[str], members: int) -> bool:
    """Return whether AuthStatus is safe in a cluster of `members`, given the versions of those that responded.

    Its Raft log entry permanently crashes etcd 3.4. A silent member may run 3.4, unless another one runs 3.6 or later.
    """
    minors = [tuple(map(int, each.split(".")[:2])) for each in versions]
    return min(minors) >= (3, 5) and (len(minors) >= members or max(minors) >= (3, 6))


async def compare_auth(members: Mapping[str, tuple[int, Client]], *, scan: bool) -> AuthComparison:
    """Compare members, given as the ID and a client for each label. Without `scan`, compare only their statuses.

    A member needs a client of its own, because it refuses a JWT from a member with a lower auth revision.
    """
    comparer = _Comparer(members)
    await comparer.confirm([])
    if scan:
        await comparer.confirm_all(await comparer.scan())
    return comparer.result()


async def find_conflicts(client: Client) -> tuple[list[Conflict], str]:
    """Read the roles from one member. Return their conflicting entries, and why some were not read, or ""."""
    deadline_s = time.monotonic() + MAX_SCAN_S
    found: list[Conflict] = []
    try:
        roles = [Name(ROLE, each) for each in await client.roles()]
        for done in range(0, len(roles), BATCH_SIZE):
            if done >= MAX_SCANNED or time.monotonic() > deadline_s:
                return found, f"only {done} of {len(roles)} roles were read, to limit the load"
            batch = roles[done : done + BATCH_SIZE]
            for role, content in zip(batch, await _contents(client, batch), strict=True):
                grants = [each for each in content or () if isinstance(each, Grant)]
                found += [Conflict(role.text, entries) for entries in conflicts(grants)]
    except (EtcdError, DecodeError) as error:
        return found, str(error)
    return found, ""


class _Comparer:
    """One comparison. A member whose call fails is left out from then on, and the others are still compared."""

    def __init__(self, members: Mapping[str, tuple[int, Client]]) -> None:
        self._members = dict(members)
        self._failed: dict[str, list[str]] = {}  # labels by error
        self._found = AuthComparison()

    def result(self) -> AuthComparison:
        failures = [f"{SUBJECT} of {', '.join(labels)}: {error}" for error, labels in self._failed.items()]
        return replace(self._found, unknown=[*failures, *dict.fromkeys(self._found.unknown)])

    async def _ask[T](self, ask: Callable[[int, Client], Awaitable[T]]) -> dict[str, T]:
        """Ask all members concurrently, and return the responses by label."""
        asked = dict(self._members) if len(self._members) > 1 else {}
        outcomes = await asyncio.gather(*[ask(*each) for each in asked.values()], return_exceptions=True)
        responses = {}
        for label, outcome in zip(asked, outcomes, strict=True):
            if isinstance(outcome, EtcdError | DecodeError):  # etcd 3.5 accepts names that are not UTF-8
                self._failed.setdefault(str(outcome), []).append(label)
                del self._members[label]
            elif isinstance(outcome, BaseException):
                raise outcome
            else:
                responses[label] = outcome
        return responses

    async def _differences(self, names: Sequence[Name]) -> list[Difference]:
        """Read users and roles from all members, and return those whose responses differ."""
        read = await self._ask(lambda _, client: _contents(client, names))
        found = [Difference(name, {each: read[each][place] for each in read}) for place, name in enumerate(names)]
        return [each for each in found if len(set(each.contents.values())) > 1]

    async def scan(self) -> list[Name]:
        """Return the users and roles that seem to differ. Roles come first, because they decide about more keys."""
        deadline_s = time.monotonic() + MAX_SCAN_S
        listed = list((await self._ask(lambda _, client: _names(client))).values())
        if len(listed) < 2:
            return []
        common = sorted(set.intersection(*listed))
        suspects = sorted(set.union(*listed).difference(common))
        scanned = 0
        while scanned < min(len(common), MAX_SCANNED) and time.monotonic() < deadline_s:
            batch = common[scanned : min(scanned + BATCH_SIZE, MAX_SCANNED)]
            suspects += [each.name for each in await self._differences(batch)]
            scanned += len(batch)
        if scanned < len(common):
            self._found.unknown.append(
                f"{SUBJECT}: only {scanned} of {len(common)} were read, to limit the load; to compare all, see "
                "`quorate doctor --explain corrupt`"
            )
        return suspects

    async def confirm_all(self, suspects: Sequence[Name]) -> None:
        """Confirm suspects until there are enough differences to report."""
        deadline_s = time.monotonic() + MAX_SCAN_S
        found, done = self._found, 0
        while done < len(suspects) and len(found.differences) < MAX_DIFFERENCES:
            batch = suspects[done : done + BATCH_SIZE]
            if time.monotonic() > deadline_s or not await self.confirm(batch):
                found.unknown.append(_CHANGING)
                break
            done += len(batch)
        found.unconfirmed = max(len(suspects) - done, 0) + len(found.differences[MAX_DIFFERENCES:])
        del found.differences[MAX_DIFFERENCES:]

    async def confirm(self, names: Sequence[Name]) -> bool:
        """Record the statuses, and which of `names` differ, at a moment without changes. False if there was none."""
        for attempt in range(ATTEMPTS):
            await asyncio.sleep(attempt * RETRY_S)
            before = await self._ask(_status)
            differences = await self._differences(names)
            after = await self._ask(_status)
            if len(after) < 2:
                return True  # the failures are reported
            if before == after:
                self._found.statuses = self._found.statuses or after
                self._found.differences += differences
                return True
        self._found.unknown.append(_CHANGING)
        return False


async def _status(member_id: int, client: Client) -> Status:
    status = await client.auth_status()
    if status.header.member_id != member_id:
        raise EtcdError(UNAVAILABLE, "a different member responds at this endpoint")
    return Status(status.enabled, status.authRevision)


async def _names(client: Client) -> set[Name]:
    return {Name(ROLE, each) for each in await client.roles()} | {Name(USER, each) for each in await client.users()}


async def _contents(client: Client, names: Sequence[Name]) -> list[Content]:
    """Read users and roles concurrently. Raises the first error, after all calls have ended."""
    contents = []
    for outcome in await asyncio.gather(*[_content(client, each) for each in names], return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome
        contents.append(outcome)
    return contents


async def _content(client: Client, name: Name) -> Content:
    try:
        if name.kind == USER:
            return tuple(await client.user_get(name.text))
        permissions = await client.role_get(name.text)
    except EtcdError as error:
        if error.text != (USER_NOT_FOUND if name.kind == USER else ROLE_NOT_FOUND).text:
            raise
        return None
    if name.text == "root":  # its permissions have no effect, and etcd's releases report different ones
        return ()
    return tuple(grants_of(permissions))
