"""The password hashing queue: fairness, rejection under load, and skipping calls that have ended."""

from typing import Any

import bcrypt

from quorate import errors
from quorate.auth.password import JOBS_MAX, MAX_BYTES, Passwords
from quorate.proto import rpc_pb2 as pb
from tests.compat.auth.world import AUTH, World
from tests.unit.api.fakes import FakeCall, WorkLoop
from tests.unit.server.world import interpreted_only


class Caller(FakeCall):
    def __init__(self, address: str) -> None:
        super().__init__()
        self.address = address

    def peer(self) -> str:
        return self.address


class Desk:
    """Passwords whose computations end when the test says so; `done` is whose did, `refused` who was turned away."""

    def __init__(self) -> None:
        self.loop = WorkLoop()
        self.loop.compute = lambda job, done: self.jobs.append((job, done))  # type: ignore[method-assign]
        self.jobs: list = []
        self.passwords = Passwords(self.loop, 4)
        self.done: list[str] = []
        self.refused: list[str] = []

    def ask(self, address: str) -> Caller:
        call = Caller(address)

        def then(right: bool, error: errors.RpcError | None) -> None:
            assert error in (None, errors.TOO_MANY_REQUESTS)
            (self.done if error is None else self.refused).append(address)

        self.passwords.check("pw", b"no hash", call, then)
        return call

    def work(self, count: int) -> None:
        for _ in range(count):
            assert len(self.jobs) == 1
            job, done = self.jobs.pop()
            done(job(), None)


def test_connections_take_turns() -> None:
    desk = Desk()
    for _ in range(500):
        desk.ask("a")
    desk.ask("b")
    desk.ask("c")
    desk.ask("b")
    desk.work(7)
    assert desk.done == ["a", "a", "b", "c", "a", "b", "a"]


def test_calls_that_have_ended_are_not_computed() -> None:
    desk = Desk()
    calls = [desk.ask("a") for _ in range(500)]
    desk.ask("a")
    for call in calls:
        call.reset()
    desk.work(2)
    assert desk.done == ["a", "a"]
    assert not desk.jobs


def test_who_has_the_most_is_refused() -> None:
    desk = Desk()
    for _ in range(JOBS_MAX + 11):
        desk.ask("a")
    assert desk.refused == ["a"] * 10
    desk.ask("b")
    desk.ask("b")
    assert desk.refused == ["a"] * 12
    desk.work(4)
    assert desk.done == ["a", "a", "b", "a"]
    for number in range(2 * JOBS_MAX):
        desk.ask(f"c{number}")
    assert len(desk.refused) < 12 + 2 * JOBS_MAX
    desk.work(JOBS_MAX + 1)
    assert not desk.jobs


def test_an_unknown_user_costs_what_a_known_one_does() -> None:
    world = World()
    world.add_user("root", "root")
    world.enable()
    jobs: list[object] = []
    inner = world.loop.work

    def compute(job: object, done: object) -> None:
        jobs.append(job)
        inner(job, done)  # type: ignore[arg-type]

    world.loop.compute = compute  # type: ignore[method-assign, assignment]
    for name in ("root", "nobody"):
        assert world.error(AUTH + "Authenticate", pb.AuthenticateRequest(name=name, password="x")) is errors.AUTH_FAILED
    assert len(jobs) == 2
    assert not bcrypt.checkpw(b"x", world.server.passwords.dummy_hash)  # which raises ValueError for what is no hash


@interpreted_only
def test_no_more_is_kept_of_a_password_than_counts() -> None:
    world = World()
    world.add_user("root", "root", password="r" * MAX_BYTES)
    world.enable()
    kept: list[str] = []
    check = world.server.passwords.check

    def note(password: str, *rest: Any) -> None:
        kept.append(password)
        check(password, *rest)

    world.server.passwords.check = note  # type: ignore[method-assign]
    long = pb.AuthenticateRequest(name="root", password="r" * 100_000)
    assert world.error(AUTH + "Authenticate", long) is None
    assert kept == ["r" * MAX_BYTES]
