"""What a grant does to a role's permissions, for the clients that must make it take effect.

A member compares a grant only with the role's first permission that starts at the same key, as upstream etcd does. If
that one has another range, the grant adds a second entry, and the role keeps the access of both. A revoke removes all
entries of a range. So such a permission can be lowered only by revoking it and granting it again.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple

from quorate.base.gosort import STABLE_MAX

ACCESS_NAMES: Final = {0: "read", 1: "write", 2: "readwrite"}
READWRITE: Final = 2


class Grant(NamedTuple):
    """A permission of a role."""

    access: int
    key: bytes
    range_end: bytes


def grants_of(permissions: Iterable[Any]) -> list[Grant]:
    """Convert `authpb.Permission` messages."""
    return [Grant(each.permType, each.key, each.range_end) for each in permissions]


def access_name(access: int) -> str:
    """Return the name that etcdctl has for a permission type."""
    return ACCESS_NAMES.get(access, f"type {access}")


def needs_revoke(held: Sequence[Grant], wanted: Grant) -> bool:
    """Return whether granting `wanted` would leave an entry for the same range that gives other access."""
    same_key = [each for each in held if each.key == wanted.key]
    return any(each.range_end == wanted.range_end and _exceeds(each, wanted) for each in same_key[1:])


def override_warnings(
    quoted_role: str, held: Sequence[Grant], wanted: Grant, range_text: Callable[[bytes, bytes], str]
) -> list[str]:
    """If `wanted` lowers a permission, name those of other ranges that still give more access to some of its keys."""
    higher = [each for each in held if _exceeds(each, wanted) and _overlap(each, wanted)]
    others = [each for each in higher if each.key != wanted.key or each.range_end != wanted.range_end]
    return [
        f"role {quoted_role} keeps {access_name(access)} access to {range_text(key, end)} through another permission"
        for access, key, end in (others if len(others) < len(higher) else [])
    ]


def conflicts(held: Sequence[Grant]) -> list[list[Grant]]:
    """Return the distinct entries of each range that has more than one type of access, with the lowest type first.

    A range is left out if its last grant is known to be readwrite, because that grant took effect.
    """
    ranges: dict[tuple[bytes, bytes], list[Grant]] = {}
    for each in sorted(set(held)):
        ranges.setdefault((each.key, each.range_end), []).append(each)
    return [entries for entries in ranges.values() if len(entries) > 1 and not _was_raised(held, entries[0])]


def _was_raised(held: Sequence[Grant], grant: Grant) -> bool:
    """The order proves nothing in a long role, or if the range is first at its key, where grants change it in place."""
    same_key = [each for each in held if each.key == grant.key]
    last = [each for each in same_key if each.range_end == grant.range_end][-1]
    return len(held) <= STABLE_MAX and same_key[0].range_end != grant.range_end and last.access == READWRITE


def _exceeds(grant: Grant, wanted: Grant) -> bool:
    return wanted.access != READWRITE and grant.access != wanted.access


def _overlap(first: Grant, second: Grant) -> bool:
    return overlap((first.key, first.range_end), (second.key, second.range_end))


def overlap(first: tuple[bytes, bytes], second: tuple[bytes, bytes]) -> bool:
    """Tell whether two ranges, each given as key and range_end, have a key in common."""
    start = max(first[0], second[0])
    return all(end == b"\0" or start < (end or key + b"\0") for key, end in (first, second))
