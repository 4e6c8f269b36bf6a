"""Quorate and upstream members of one cluster reach the same state from a seeded random walk with large inputs.

QUORATE_WALK_REQUESTS sets the number of requests of both tests together, and QUORATE_SEED selects other walks.
A seed repeats its requests unless an outage or an election intervenes.

The walk avoids these cases, which docs/reference/compatibility.md lists:

- A compaction at exactly the revision that deleted a key and put it again. Upstream loses the key.
- A put with ignore_value or ignore_lease in a transaction with an open-ended deletion. Upstream crashes.
- An undefined alarm action. Upstream crashes.
- A compaction at revision 0, after which upstream's HashKV of revision 0 is no longer the current hash.

No member lags while users or roles change, no lease with keys expires, and no member needs a Raft snapshot. The results
of those depend on timing, so the simulator covers them.
"""

import os
import random
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from tests.compat.mixed import auth_steps, cluster_steps, key_steps
from tests.compat.mixed.members import Members
from tests.compat.mixed.session import Session
from tests.compat.mixed.state import compare_state
from tests.support.cluster import cluster

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

REQUESTS = int(os.environ.get("QUORATE_WALK_REQUESTS", "1600"))
SEED = int(os.environ.get("QUORATE_SEED", "1"))
KINDS = {"simple": ["quorate", "upstream", "quorate"], "jwt": ["upstream", "quorate", "upstream"]}
FLAGS = ["--unsafe-no-fsync", "--bcrypt-cost=4", "--auth-token-ttl=86400"]
LONG_WALK = 10_000
EXTRA_REQUESTS = 10_000  # how much longer a walk may take to reach its goals


def without_authentication(session: Session) -> None:
    auth_steps.disable(session)
    for step in 5 * [key_steps.put, key_steps.txn, key_steps.delete, key_steps.lease]:
        step(session)
    for step in (key_steps.read, auth_steps.change_role, auth_steps.change_user, auth_steps.read, compare_state):
        step(session)
    auth_steps.enable(session)


# How often each step occurs in a round of about 1,000 requests.
ROUND: dict[Callable[[Session], None], int] = {
    key_steps.put: 170, key_steps.txn: 200, key_steps.delete: 40, key_steps.read: 150, key_steps.lease: 60,
    key_steps.txn_at_limit: 8, key_steps.fill_lease: 6, key_steps.fill_and_empty: 2, key_steps.replace_keys: 2,
    key_steps.grant_leases: 2, key_steps.short_lease: 1, key_steps.compact: 4, key_steps.refused_compaction: 2,
    auth_steps.change_role: 9, auth_steps.change_user: 6, auth_steps.change_password: 2, auth_steps.read: 15,
    cluster_steps.alarms: 1, cluster_steps.restart: 2, cluster_steps.move_leader: 2,
    without_authentication: 1, compare_state: 4,
}  # fmt: skip

# These steps cost as much as dozens of requests. Once the goals are reached, they run with this probability.
SLOW = {
    cluster_steps.restart: 0.15, cluster_steps.move_leader: 0.25, key_steps.fill_and_empty: 0.3,
    key_steps.replace_keys: 0.3, key_steps.compact: 0.5, compare_state: 0.5,
}  # fmt: skip

# What a walk must reach, and how often.
GOALS = {
    "writes through quorate": 100, "writes through upstream": 100, "writes by ordinary users": 50, "refused writes": 50,
    "answered reads": 100, "refused reads": 20, "comparisons of the state": 10,
    "authentication enabled": 2, "authentication disabled": 1,
    "roles above 12 permissions with equal keys": 5, "regrants": 10,
    "revoked permissions": 3, "accepted password hashes": 1, "refused password hashes": 1,
    "leases above 100 keys": 3, "lease revocations": 1, "stores above 2,048 keys": 1,
    "transactions at --max-txn-ops": 2, "transactions above 2,000 puts": 1, "nested transactions": 5,
    "range compares": 5, "puts with ignore_value": 1, "puts with ignore_lease": 1,
    "deletions above 2,000 keys": 1, "revocations above 2,000 keys": 1,
    "replacements of all keys": 1, "replacements of the last keys": 1, "compactions": 2,
    "NOSPACE alarms": 1, "CORRUPT alarms": 1, "undefined alarms": 1,
    "restarts of quorate": 1, "restarts of upstream": 1,
    "leader changes to quorate": 1, "leader changes to upstream": 1,
}  # fmt: skip


def missed_goals(session: Session) -> list[str]:
    return [goal for goal, least in GOALS.items() if session.reached[goal] < least]


def walk(session: Session, requests: int) -> None:
    """Run shuffled rounds until the requests are sent and the goals are reached."""
    for step in (auth_steps.set_up, auth_steps.enable, key_steps.grant_leases):
        step(session)
    steps: list[Callable[[Session], None]] = []
    while session.requests < requests + (EXTRA_REQUESTS if missed_goals(session) else 0):
        if not steps:
            steps = session.rng.sample(list(ROUND), sum(ROUND.values()), counts=ROUND.values())
        step = steps.pop()
        if session.rng.random() < SLOW.get(step, 1) or missed_goals(session):
            step(session)
    compare_state(session)


@pytest.mark.parametrize("tokens", KINDS)
def test_members_of_a_mixed_cluster_agree_after_random_requests(tokens: str, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("s" * 32)
    jwt = [f"--auth-token=jwt,priv-key={tmp_path}/secret,sign-method=HS256,ttl=24h"] if tokens == "jwt" else []
    with cluster(KINDS[tokens], [*FLAGS, *jwt]) as running, closing(Members(running)) as members:
        session = Session(members, random.Random(f"{SEED} {tokens}"), bool(jwt))
        started_s = time.monotonic()
        try:
            walk(session, REQUESTS // len(KINDS))
        except Exception as error:
            error.add_note(f"QUORATE_SEED={SEED}, request {session.requests}, after:\n{session.last_requests()}")
            raise
    rate = session.requests / (time.monotonic() - started_s)
    print(f"\n{session.requests} requests, {rate:.0f} per second: {dict(sorted(session.reached.items()))}")
    assert not missed_goals(session), f"QUORATE_SEED={SEED}"
    assert session.requests < LONG_WALK or session.reached["roles above 50 permissions"]
