"""The password hashing queue serves clients fairly, rejects logins under load, and skips canceled calls."""

import random
from typing import Any

import bcrypt
import pytest

from quorate import errors
from quorate.auth.password import MAX_BYTES, RANDOM_JOBS, RESERVED_BYTES, Passwords, hash_password, matches
from quorate.auth.password_cache import PasswordCache
from quorate.auth.password_queue import JOB_BYTES
from quorate.auth.tokens import Tokens
from quorate.proto import rpc_pb2 as pb
from quorate.sched.budget import Budget
from quorate.sched.limits import MIB
from quorate.server.shared.config import ServerConfig
from tests.compat.auth.simulated import AUTH, SimulatedMember
from tests.support.fakes.loop import WorkLoop
from tests.support.node import interpreted_only
from tests.unit.auth.caller import Caller, requests_budget

RESERVED_JOBS = RESERVED_BYTES // JOB_BYTES


class HashQueue:
    """A password hashing queue whose jobs the test runs manually.

    `done` and `refused` list the addresses of the clients whose jobs completed or were rejected.
    """

    def __init__(self, budget: Budget | None = None) -> None:
        self.budget = budget or ServerConfig().budgets().requests
        self.loop = WorkLoop()
        self.loop.compute = lambda job, done: self.jobs.append((job, done))  # type: ignore[method-assign]
        self.jobs: list = []
        self.passwords = Passwords(self.loop, 4, PasswordCache(self.loop, 0, Tokens()), self.budget)
        self.done: list[str] = []
        self.refused: list[str] = []

    def submit(self, address: str, size: int = 20) -> Caller:
        call = Caller(address)

        def then(right: bool, error: errors.RpcError | None) -> None:
            assert error is None or (error.code == errors.RESOURCE_EXHAUSTED and '"requests"' in error.text)
            (self.done if error is None else self.refused).append(address)

        self.passwords.check("pw", b"no hash", "u", size, call, then)
        return call

    def work(self, count: int) -> None:
        for _ in range(count):
            assert len(self.jobs) == 1
            job, done = self.jobs.pop()
            done(job(), None)


def test_password_checks_are_round_robin_across_connections() -> None:
    queue = HashQueue()
    for _ in range(500):
        queue.submit("a")
    queue.submit("b")
    queue.submit("c")
    queue.submit("b")
    queue.work(7)
    assert queue.done == ["a", "a", "b", "c", "a", "b", "a"]


def test_passwords_of_canceled_calls_are_not_hashed() -> None:
    queue = HashQueue()
    calls = [queue.submit("a") for _ in range(500)]
    queue.submit("a")
    for call in calls:
        call.reset()
    queue.work(2)
    assert queue.done == ["a", "a"]
    assert not queue.jobs


def test_exhausted_budget_rejects_the_client_with_most_pending_logins() -> None:
    fitting = 2 * RESERVED_JOBS
    queue = HashQueue(requests_budget(fitting * JOB_BYTES + 1))
    for _ in range(fitting + 11):
        queue.submit("a")
    assert queue.refused == ["a"] * 10
    queue.submit("b")
    queue.submit("b")
    assert queue.refused == ["a"] * 12
    queue.work(4)
    assert queue.done == ["a", "a", "b", "a"]
    for number in range(2 * fitting):
        queue.submit(f"c{number}")
    assert queue.budget.rejections == len(queue.refused) == 12 + 2 * fitting - 4
    assert not {f"c{number}" for number in range(fitting - 2)} & set(queue.refused)
    queue.work(fitting + 1)
    assert not queue.jobs
    assert queue.budget.used == 0


def test_largest_holder_is_found_by_bytes() -> None:
    queue = HashQueue(requests_budget(2 * RESERVED_BYTES))
    queue.submit("running")
    queue.submit("long name", RESERVED_BYTES * 3 // 4)
    for _ in range(RESERVED_JOBS):
        queue.submit("many")
    assert queue.refused == ["long name"]
    action = queue.budget.actions.all["requests", "refused"]
    assert (action.count, action.client) == (1, "long name")


def test_logins_wait_although_other_requests_have_exhausted_the_budget() -> None:
    queue = HashQueue(requests_budget(100 * MIB))
    queue.budget.used = 100 * MIB
    for _ in range(1 + RESERVED_JOBS + 1):
        queue.submit("a")
    assert queue.refused == ["a"]


def test_1500_logins_wait_under_a_memory_limit() -> None:
    queue = HashQueue(ServerConfig(memory_bytes=384 * MIB).budgets().requests)
    for _ in range(1500):
        queue.submit("a")
    queue.work(1500)
    assert (len(queue.done), queue.refused) == (1500, [])


def test_canceled_login_releases_its_budget_before_its_turn() -> None:
    queue = HashQueue()
    calls = [queue.submit(address) for address in "aab"]
    assert queue.budget.used == 2 * JOB_BYTES
    for call in calls:
        call.reset()
    assert queue.budget.used == 0


def test_login_may_leave_the_queue_between_its_end_and_the_notification() -> None:
    queue = HashQueue()
    queue.submit("a")
    call = queue.submit("b")
    on_end = call.on_end
    call.fail(errors.STOPPED)
    queue.work(1)
    on_end()
    assert (queue.done, queue.jobs, queue.budget.used) == (["a"], [], 0)


@pytest.mark.parametrize("connections", [1, 1000])
def test_a_turn_does_not_look_at_the_other_waiting_calls(connections: int) -> None:
    looks: list[str] = []

    class Watched(Caller):
        def __getattribute__(self, name: str) -> Any:
            looks.append(name)
            return super().__getattribute__(name)

    queue = HashQueue()
    for number in range(1000):
        queue.passwords.check("pw", b"no hash", "u", 20, Watched(str(number % connections)), lambda *_: None)
    queue.work(1000)
    assert len(looks) < 20 * 1000


class Overload(HashQueue):
    """Clients that retry when their login times out, on a fake clock that counts ticks of 0.1 s."""

    TIMEOUT = 50

    def __init__(self, check_ticks: int, one_connection: bool = False) -> None:
        super().__init__()
        self.loop.random_bits = random.Random(1).getrandbits  # type: ignore[method-assign, assignment]
        self.now = 0
        self.logged_in: dict[str, int] = {}  # the tick, by client
        self._check_ticks = check_ticks
        self._one_connection = one_connection
        self._calls: dict[str, tuple[Caller, int, bool]] = {}

    def log_in(self, client: str, timeout: int = TIMEOUT, retries: bool = True) -> None:
        call = Caller("proxy" if self._one_connection else client)
        self._calls[client] = call, self.now + timeout, retries

        def then(_: bool, error: errors.RpcError | None) -> None:
            assert error is None
            if not call.ended:
                self.logged_in[client] = self.now
                del self._calls[client]

        self.passwords.check("pw", b"no hash", "u", 20, call, then)

    def tick(self) -> None:
        self.now += 1
        for client, (call, deadline, retries) in list(self._calls.items()):
            if deadline == self.now:
                call.reset()
                del self._calls[client]
                if retries:
                    self.log_in(client)
        if self.jobs and self.now % self._check_ticks == 0:
            self.jobs.pop()[1](True, None)


@pytest.mark.parametrize("one_connection", [False, True], ids=["direct", "proxy"])
@pytest.mark.parametrize("check_ticks", [1, 3, 25])
def test_rush_of_logins_drains_although_the_oldest_calls_time_out(check_ticks: int, one_connection: bool) -> None:
    rush = Overload(check_ticks, one_connection)
    for number in range(300):
        rush.log_in(f"client{number}")
        if number % 6 == 5:
            rush.tick()
    while rush.now < 1.4 * 300 * check_ticks:
        rush.tick()
    assert len(rush.logged_in) == 300


@pytest.mark.parametrize("one_connection", [False, True], ids=["direct", "proxy"])
def test_no_client_starves_in_a_steady_overload(one_connection: bool) -> None:
    """New clients arrive three times as fast as passwords are checked, and leave when they time out."""
    load = Overload(3, one_connection)
    for tick in range(3000):
        if tick == 500:
            load.log_in("patient", timeout=10**6)
            for number in range(20):
                load.log_in(f"retrying{number}")
        load.log_in(f"new{tick}", retries=False)
        load.tick()
    assert load.logged_in["patient"] <= 500 + Overload.TIMEOUT + 3 * (RANDOM_JOBS + 2)
    assert {f"retrying{number}" for number in range(20)} <= set(load.logged_in)
    assert len(load.logged_in) > 0.8 * 1000


def test_login_of_unknown_user_also_runs_bcrypt() -> None:
    member = SimulatedMember()
    member.add_user("root", "root")
    member.enable()
    jobs: list[object] = []
    inner = member.loop.work

    def compute(job: object, done: object) -> None:
        jobs.append(job)
        inner(job, done)  # type: ignore[arg-type]

    member.loop.compute = compute  # type: ignore[method-assign, assignment]
    for name in ("root", "nobody"):
        assert (
            member.error(AUTH + "Authenticate", pb.AuthenticateRequest(name=name, password="x")) is errors.AUTH_FAILED
        )
    assert len(jobs) == 2
    # This also validates the dummy hash, because `checkpw` raises ValueError for a malformed hash.
    assert not bcrypt.checkpw(b"x", member.server.passwords.dummy_hash)


@interpreted_only
def test_long_password_is_truncated_to_bcrypt_limit_before_queueing() -> None:
    member = SimulatedMember()
    member.add_user("root", "root", password="r" * MAX_BYTES)
    member.enable()
    kept: list[str] = []
    check = member.server.passwords.check

    def note(password: str, *rest: Any) -> None:
        kept.append(password)
        check(password, *rest)

    member.server.passwords.check = note  # type: ignore[method-assign]
    long = pb.AuthenticateRequest(name="root", password="r" * 100_000)
    assert member.error(AUTH + "Authenticate", long) is None
    assert kept == ["r" * MAX_BYTES]


def test_bytes_after_a_hash_are_ignored_as_in_go() -> None:
    hashed = hash_password(b"pw", 4, bytes(16))
    for rest in (b"", b"\n", b"\xff"):
        assert matches(b"pw", hashed + rest)
        assert not matches(b"other", hashed + rest)
