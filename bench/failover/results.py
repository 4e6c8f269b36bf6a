"""The outcome of an event's rounds: the check for lost and repeated writes, and the report."""

import statistics
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass
class Round:
    """What the clients experienced in one round. load.go reports the fields that have no default."""

    requests: int
    seconds: float
    longest_wait_s: float
    errors: dict[str, int]
    stale_reads: int
    acknowledged: list[str]  # keys
    leader_changes: int = 0
    note: str = ""
    lost: set[str] = field(default_factory=set)
    repeated: set[str] = field(default_factory=set)

    def check(self, versions: Mapping[str, int]) -> None:
        """Record the lost and the repeated writes, given the versions of this round's keys on one member.

        Each write has its own key. An acknowledged write must have been applied once, and a failed write at most once.
        """
        self.lost.update(key for key in self.acknowledged if key not in versions)
        self.repeated.update(key for key, version in versions.items() if version > 1)

    @property
    def correct(self) -> bool:
        return not (self.lost or self.repeated or self.stale_reads)


def summary(event: str, rounds: list[Round]) -> str:
    """Return the report on all rounds of an event."""
    errors = sum((Counter(each.errors) for each in rounds), Counter())
    waits = [each.longest_wait_s for each in rounds]
    requests = sum(each.requests for each in rounds)
    rate = requests / sum(each.seconds for each in rounds)
    lost = sorted(key for each in rounds for key in each.lost)
    repeated = sorted(key for each in rounds for key in each.repeated)
    lines = [
        f"{event}: {errors.total()} of {requests} requests failed; {rate:.0f} requests/s",
        f"longest wait: {statistics.median(waits):.3f} s in the median round, {max(waits):.3f} s in all rounds",
        f"rounds: {len(rounds)}, leader changes: {sum(each.leader_changes for each in rounds)}, "
        f"lost writes: {len(lost)}, repeated writes: {len(repeated)}, "
        f"stale reads: {sum(each.stale_reads for each in rounds)}",
        *(each.note for each in rounds if each.note),
        *(f"{count} failed with: {text}" for text, count in errors.most_common()),
        *(f"first {how} keys: {' '.join(keys[:5])}" for how, keys in (("lost", lost), ("repeated", repeated)) if keys),
    ]
    return "\n    ".join(lines)
