"""What the retention policy guarantees, from true times and true states. This uses no code of the product."""

from collections import defaultdict
from datetime import UTC, datetime
from functools import cache

SECOND = 1_000_000
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
DAY = 24 * HOUR
YEAR = 365 * DAY
NEVER = 1 << 62
TOLERANCE = 2 * SECOND
PERIODS = {"hourly": HOUR, "daily": DAY, "weekly": 7 * DAY, "monthly": 31 * DAY, "yearly": 366 * DAY}
POLICIES = [
    {"all": 2 * DAY, "hourly": 7 * DAY, "daily": 30 * DAY, "monthly": 366 * DAY},
    {"all": HOUR, "hourly": 2 * DAY, "daily": 14 * DAY},
    {"all": DAY, "weekly": 70 * DAY, "yearly": 800 * DAY},
    {"all": 20 * DAY, "monthly": 93 * DAY},
    {"all": 7 * DAY},
    {"daily": 30 * DAY},
]


@cache
def period_start(rule, hour):
    """Return when the period began that contains an hour since 1970."""
    moment = datetime.fromtimestamp(hour * 3600, UTC)
    days = {"weekly": moment.weekday(), "monthly": moment.day - 1, "yearly": moment.timetuple().tm_yday - 1}
    return hour * HOUR if rule == "hourly" else (hour // 24 - days.get(rule, 0)) * DAY


class Terms:
    """The retention policy and the snapshot interval."""

    def __init__(self, policy, interval_us):
        self.policy = policy
        self.interval_us = interval_us
        self.slack_us = interval_us + 15 * MINUTE
        self._released_us = defaultdict(int)

    def __str__(self):
        return self.changes(dict.fromkeys(["all", *PERIODS], NEVER))

    def changes(self, before):
        """Return the value of --keep that leads from another policy to this one. It names no rule that stays."""
        rules = [rule for rule in ["all", *PERIODS] if before.get(rule) != self.policy.get(rule)]
        return ",".join(f"{r}:{self.policy[r] // HOUR}h" if r in self.policy else f"{r}:off" for r in rules)

    def since(self, rule, now_us):
        """Return the oldest time that a rule covers. A longer policy does not bring back what has expired."""
        return max(self._released_us[rule], now_us - self.policy.get(rule, 0))

    def change(self, policy, now_us):
        self._released_us.update({rule: self.since(rule, now_us) for rule in ["all", *PERIODS]})
        self.policy = policy


def revisions_in(name):
    """Return the revision that an object builds on, or None for a snapshot, and the revisions that it provides."""
    first, second = name.rpartition("/")[2].split("-")[:2]
    return (None, [int(first)]) if "/snapshots/" in name else (int(first) - 1, range(int(first), int(second) + 1))


def is_data(name):
    return "/snapshots/" in name or "/changes/" in name


class Ledger:
    """The truth about one history."""

    def __init__(self, name, cluster):
        self.name = name
        self.cluster = cluster
        self.archived = set()  # the revisions that could ever be restored
        self.covered_us = {}  # since when the archive has had a revision that only a snapshot provided
        self.lost = set()  # those that depended on an object that the model has removed
        self.accepted = set()  # the lost revisions that a person has acknowledged
        self.accepted_us = 0  # when a person last acknowledged a lost snapshot
        self.lost_us = 0  # when it last removed one
        self.record_lost_us = 0  # when it last removed a retention record, which has the times of expired changes
        self.watched = []  # the periods in which an agent was running, each up to its last upload
        self.is_watched = False
        self.clock_error_us = 0  # of the agent that wrote the last head
        self.unmeasured = []  # the downtimes in which the clock went back, so that no clock shows their length
        self._snapshot = 0, 0  # the revision and time of the newest

    def stored(self, name, now_us, clock_error_us):
        if "/heads/" in name:
            self.watched[-1][1], self.clock_error_us = now_us, clock_error_us
        elif is_data(name):
            base, revisions = revisions_in(name)
            if base is None:
                self._snapshot = revisions[0], now_us
                if revisions[0] not in self.archived:
                    self.covered_us[revisions[0]] = now_us
                self.lost.discard(revisions[0])
            if base is None or base in self.archived:
                self.archived.update(revisions)
            if base in self.lost:
                self.lost.update(revisions)

    def restorable(self, store):
        """Return the revisions that the objects in a store provide."""
        found = set()
        for folder in ("snapshots", "changes"):
            for entry in store.entries(f"{self.name}/{folder}"):
                base, revisions = revisions_in(entry.name)
                if base is None or base in found:
                    found.update(revisions)
        return found

    def dependents(self, store, name):
        """Return the revisions from an object up to the next snapshot."""
        first = revisions_in(name)[1][0]
        snapshots = [revisions_in(each.name)[1][0] for each in store.entries(f"{self.name}/snapshots")]
        end = min([each for each in snapshots if each > first], default=NEVER)
        return {each for each in self.archived if first <= each < end}

    def snapshot_times(self, terms):
        """Return when the next snapshot may become due."""
        revision, taken_us = self._snapshot
        if not self.is_watched or revision == self.cluster.revision:
            return []
        return [each + terms.interval_us + SECOND for each in (taken_us, self.watched[-1][0])]

    def span(self, revision):
        """Return from when until when a revision was the current one."""
        times_us = self.cluster.times_us
        return times_us[revision], times_us.get(revision + 1, NEVER)

    def was_watched(self, time_us):
        return any(start + SECOND < time_us < end - SECOND for start, end in self.watched)

    def current_between(self, start_us, end_us):
        """Return the archived revisions that were current at some time in a period."""
        times_us = self.cluster.times_us
        return {r for r in self.archived if times_us[r] <= end_us and times_us.get(r + 1, NEVER) >= start_us}

    def period_starts(self, terms, now_us):
        """Yield for each rule and archived revision the last covered period start at which the revision was current."""
        for rule in terms.policy:
            since_us = terms.since(rule, now_us)
            for revision in sorted(self.current_between(since_us, now_us)) if rule != "all" else ():
                start_us, end_us = self.span(revision)
                time_us = period_start(rule, min(end_us, now_us) // HOUR)
                is_measured = not any(start <= time_us <= end for start, end in self.unmeasured)
                if time_us > max(start_us, since_us, self.covered_us.get(revision, 0)) and is_measured:
                    yield rule, revision, time_us
