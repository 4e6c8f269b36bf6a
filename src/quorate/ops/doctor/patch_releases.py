"""Members below the patch release that etcd requires before an upgrade to the next minor version.

They apply some transactions and permission changes differently from later versions, including Quorate. That does harm
only beside such a version, so it is a warning in a mixed cluster, and otherwise a note.
"""

import re

from quorate.ops.doctor import thresholds
from quorate.ops.doctor.finding import WARNING, Found, Note
from quorate.ops.doctor.split_brain import names_of
from quorate.ops.probe.state import ClusterState, MemberState


def release_of(member: MemberState) -> tuple[int, ...]:
    """Return the major, minor and patch version that a member reports."""
    return tuple(map(int, re.findall(r"\d+", member.status.version)[:3]))


def _outdated(state: ClusterState) -> list[tuple[str, str, bool]]:
    """Describe the members below each required release. Also return it, and whether a later minor version runs."""
    found, members = [], state.answering()
    for required in thresholds.REQUIRED_RELEASES:
        if below := [each for each in members if required[:2] <= release_of(each) < required]:
            versions = ", ".join(sorted({each.status.version for each in below}))
            is_mixed = any(release_of(each)[:2] > required[:2] for each in members)
            text = f"{names_of(below)} run{'s' * (len(below) == 1)} {versions}"
            found.append((text, ".".join(map(str, required)), is_mixed))
    return found


def patch_release_warnings(state: ClusterState) -> Found:
    for text, required, is_mixed in _outdated(state):
        if is_mixed:
            problem = f"{text}, which applies some transactions differently from the newer members; data can diverge"
            yield WARNING, problem, f"Upgrade those members to {required} or later, or finish the upgrade soon."


def patch_release_notes(state: ClusterState) -> list[Note]:
    return [
        Note(
            "old-version",
            f"{text}, which applies some transactions differently from later minor versions and Quorate",
            f"Before a migration, or an upgrade to the next minor version, upgrade to {required} or later.",
        )
        for text, required, is_mixed in _outdated(state)
        if not is_mixed
    ]
