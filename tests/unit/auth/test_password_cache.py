"""Repeated logins skip bcrypt, but new guesses never do. The tests count checks, and measure no real time."""

import base64
import random
from collections.abc import Callable
from unittest.mock import Mock

import pytest

from quorate import errors
from quorate.api.auth import _TRIES
from quorate.auth.password import HITS_PER_STEP, MAX_BYTES, REPEATED, RESERVED_BYTES, Passwords, hash_password, matches
from quorate.auth.password_cache import ENTRIES_MAX, PasswordCache
from quorate.auth.password_queue import JOB_BYTES
from quorate.auth.store import NO_PASSWORD_USER
from quorate.auth.tokens import MANY_TOKENS, SimpleTokens, Tokens
from quorate.proto import rpc_pb2 as pb
from quorate.proto.auth_pb2 import User
from quorate.server.shared.config import ServerConfig
from quorate.storage.schema import AUTH_USERS
from tests.compat.auth.simulated import AUTH, SimulatedMember, member_with_auth
from tests.support.fakes.loop import MS, SECOND, FakeLoop
from tests.support.node import interpreted_only
from tests.unit.auth.caller import Caller, requests_budget

TTL_NS = 300 * SECOND
HASH, NEW_HASH = (hash_password(each, 4, bytes(16)) for each in (b"pw", b"new"))


class Checks(FakeLoop):
    """Password checks on `threads` threads. A bcrypt job runs until the test calls `job`."""

    def __init__(self, threads: int = 1, work_ns: int = 0) -> None:
        super().__init__(work_ns=work_ns)
        self.threads = threads
        self.started = 0  # bcrypt jobs
        self.tokens = SimpleTokens(self, TTL_NS)
        self.passwords = Passwords(self, 4, PasswordCache(self, TTL_NS, self.tokens), requests_budget(RESERVED_BYTES))

    def spare_cores(self) -> int:
        return self.threads

    def compute(self, job, done) -> None:
        self.started += 1
        self.work(job, done)
        assert len(self.jobs) <= self.threads

    def submit(self, password: str, then: Callable[[object], None], peer: str = "a", hashed: bytes = HASH) -> Caller:
        call = Caller(peer)
        self.passwords.check(password, hashed, "u", 20, call, lambda right, error: then(error or right))
        return call

    def check(self, password: str, hashed: bytes = HASH) -> object:
        results: list[object] = []
        self.submit(password, results.append, hashed=hashed)
        self.run_until(lambda: results)
        return results[0]


def test_cache_agrees_with_bcrypt() -> None:
    long = "x" * (MAX_BYTES - 1)
    words = ["", "pw", "\npw", "pw\0", "pw\0pw", long, long + "a", long + "ab", long + "é", long + "è"]
    hashes = [HASH, HASH + b"\n", HASH[:-1], *[hash_password(long.encode() + c, 4, bytes(16)) for c in (b"a", b"\xc3")]]
    cases = [(word, hashed, matches(word.encode(), hashed)) for word in words for hashed in hashes]
    checks, rng = Checks(), random.Random(1)
    for wrong in (False, REPEATED):
        checks.started = 0
        rng.shuffle(cases)
        for word, hashed, expected in cases:
            result = checks.check(word, hashed)
            assert result in ([True] if expected else [wrong, REPEATED]), (word, hashed)
    assert checks.started == 0


def observe_guesses(threads: int, abandon: float, right: int) -> tuple[list[object], int]:
    """Send 30 guesses, of which number `right` is the cached password; -1 for none.

    Return all that the sender can observe, including when its own valid logins finish, and the number of bcrypt jobs.
    """
    checks, rng, seen = Checks(threads), random.Random(2), []
    for password, hashed in ((b"pw", HASH), (b"new", NEW_HASH)):
        checks.passwords.cache.add(checks.passwords.cache.entry_for(password, hashed, "u"), True)
    for batch in range(3):
        calls = [
            checks.submit(
                "pw" if number == right else f"guess{number}",
                lambda result, number=number: seen.append((number, result)),
                rng.choice("abc"),
            )
            for number in range(10 * batch, 10 * batch + 10)
        ]
        checks.submit("new", seen.append, "own", NEW_HASH)
        checks.run_ready()
        seen.append(checks.started)
        for call in calls:
            if rng.random() < abandon:
                call.reset()
        checks.job()
    return [*seen, checks.started], checks.started


@pytest.mark.parametrize("threads", [1, 3])
@pytest.mark.parametrize("abandon", [0, 0.5, 1], ids=["awaited", "mixed", "abandoned"])
def test_each_bcrypt_check_rules_out_only_one_guess(threads: int, abandon: float) -> None:
    """A guess is ruled out if anything would have looked different had it been right."""
    all_wrong, started = observe_guesses(threads, abandon, -1)
    ruled_out = [right for right in range(30) if observe_guesses(threads, abandon, right)[0] != all_wrong]
    assert len(ruled_out) == started <= threads + 3


def test_full_queue_rejects_a_cached_password_like_a_wrong_one() -> None:
    checks, results = Checks(), []
    checks.check("pw")
    for password in ["wrong"] * (RESERVED_BYTES // JOB_BYTES + 2) + ["pw"]:
        checks.submit(password, results.append)
    assert [each.code for each in results] == [errors.RESOURCE_EXHAUSTED] * 2


def test_refuted_guess_is_refused_from_the_cache_but_only_at_its_turn() -> None:
    checks, results = Checks(), []
    assert checks.check("wrong") is False
    checks.submit("other", results.append)
    checks.submit("wrong", results.append)
    checks.run_ready()
    assert not results
    checks.settle()
    assert (set(results), checks.started) == ({False, REPEATED}, 2)
    checks.advance(TTL_NS)
    assert (checks.check("wrong"), checks.started) == (False, 3)


def test_refuted_guesses_are_bounded_and_leave_space_for_right_passwords() -> None:
    cache = PasswordCache(FakeLoop(), TTL_NS, Tokens())
    right, *wrong = [cache.entry_for(b"%d" % number, HASH, "u") for number in range(ENTRIES_MAX + 2)]
    for entry in wrong:
        cache.add(entry, False)
    cache.add(right, True)
    assert [entry for entry in wrong if cache.is_refuted(entry)] == wrong[:-1]
    assert [entry for entry in [right, *wrong] if cache.admit(entry)] == [right]


@pytest.mark.parametrize(("ttl_ns", "repeat"), [(TTL_NS, 0), (0, 1)], ids=["default", "off"])
def test_guess_costs_the_same_for_existing_and_unknown_users(ttl_ns: int, repeat: int) -> None:
    member, _, _ = member_with_auth(ServerConfig(password_cache_ttl_ns=ttl_ns))
    jobs = hold_jobs(member)

    def checks_of(name: str) -> int:
        call = member.begin(AUTH + "Authenticate", pb.AuthenticateRequest(name=name, password="wrong"))
        member.loop.run_until(lambda: jobs or call.ended)
        count = len(jobs)
        if jobs:
            job, done = jobs.pop()
            done(job(), None)
        assert call.error is errors.AUTH_FAILED
        return count

    assert [checks_of(name) for name in ["u", "nobody", "root", "other"] * 2] == [1] * 4 + [repeat] * 4


def test_refuted_password_works_as_soon_as_it_is_set() -> None:
    member, root, _ = member_with_auth()
    for name in ("u", "later") * 2:
        assert member.error(AUTH + "Authenticate", pb.AuthenticateRequest(name=name, password="new"))
    change_password(member)
    member.add_user("later", password="new", token=root)
    assert member.log_in("u", "new")
    assert member.log_in("later", "new")


@interpreted_only
def test_abandoned_guess_is_logged_as_a_failed_login() -> None:
    member, _, _ = member_with_auth()
    jobs = hold_jobs(member)
    call = member.begin(AUTH + "Authenticate", pb.AuthenticateRequest(name="u", password="wrong"))
    member.loop.run_until(lambda: jobs)
    call.reset()
    member.node.log.warn = warn = Mock()  # type: ignore[method-assign]
    job, done = jobs.pop()
    done(job(), None)
    assert "invalid authentication was requested" in warn.call_args.args


def test_rush_of_equal_logins_needs_one_check_per_thread_and_is_answered_in_steps() -> None:
    checks, results = Checks(3), []
    for number in range(200):
        checks.submit("pw", results.append, str(number))
    checks.job()
    assert len(results) == 1 + HITS_PER_STEP
    checks.settle()
    assert (results, checks.started) == ([True] * 200, 3)


@pytest.mark.parametrize("jump_ns", [-10 * TTL_NS, 10 * TTL_NS])
def test_entry_expires_on_time_despite_use_and_a_jump_of_the_wall_clock(jump_ns: int) -> None:
    checks = Checks()
    checks.check("pw")
    checks.epoch_ns += jump_ns
    for passed_ns, started in ((TTL_NS - 1, 1), (1, 2)):
        checks.advance(passed_ns)
        assert (checks.check("pw"), checks.started) == (True, started)


def test_full_cache_keeps_its_entries_until_they_expire() -> None:
    loop = FakeLoop()
    cache = PasswordCache(loop, TTL_NS, Tokens())
    entries = [cache.entry_for(b"pw", b"%d" % number, "u") for number in range(ENTRIES_MAX + 1)]
    for entry in entries:
        cache.add(entry, True)
    assert [entry for entry in entries if cache.admit(entry)] == entries[:-1]
    loop.advance(TTL_NS)
    cache.add(entries[-1], True)
    assert [entry for entry in entries if cache.admit(entry)] == entries[-1:]


def test_each_cache_has_its_own_key() -> None:
    loop = FakeLoop()
    assert len({PasswordCache(loop, TTL_NS, Tokens()).entry_for(b"pw", HASH, "u") for _ in range(2)}) == 2


def test_with_many_tokens_50_workers_are_slowed_but_nobody_is_locked_out_or_loses_a_token() -> None:
    checks, waits_ns = Checks(work_ns=100 * MS), []
    oldest, *_ = [checks.tokens.assign("u", f"old{number}", 1) for number in range(MANY_TOKENS - 500)]

    def log_in(peer: str) -> None:
        begun_ns = checks.now_ns

        def then(result: object) -> None:
            assert result is True
            waits_ns.append(checks.now_ns - begun_ns)
            checks.tokens.assign("u", f"new{len(waits_ns)}", 1)
            checks.later(10 * MS, lambda: log_in(peer))

        checks.submit("pw", then, peer)

    for number in range(51):
        log_in(str(number))
    checks.advance(5 * SECOND)
    assert max(waits_ns) < SECOND
    assert 500 < len(checks.tokens) - MANY_TOKENS < 600  # each second, 100 from the cache and 10 from bcrypt
    assert checks.tokens.claim(oldest.encode()) is checks.tokens.claim(b"new1.0") is not None


def hold_jobs(member: SimulatedMember) -> list:
    """Return a list that collects the member's bcrypt jobs, instead of running them."""
    jobs: list = []
    member.loop.compute = lambda job, done: jobs.append((job, done))  # type: ignore[method-assign]
    return jobs


def change_password(member: SimulatedMember) -> None:
    request = pb.AuthUserChangePasswordRequest(name="u", hashedPassword=base64.b64encode(NEW_HASH))
    member.server.auth.user_change_password(request)


@pytest.mark.parametrize(("settings", "checks"), [({}, 0), ({"password_cache_ttl_ns": 0}, 1)], ids=["default", "off"])
def test_repeated_login_needs_bcrypt_only_if_the_cache_is_off(settings: dict, checks: int) -> None:
    member, _, _ = member_with_auth(ServerConfig(**settings))
    jobs = hold_jobs(member)
    call = member.begin(AUTH + "Authenticate", pb.AuthenticateRequest(name="u", password="pw"))
    member.loop.run_until(lambda: jobs or call.messages)
    assert len(jobs) == checks


@pytest.mark.parametrize("change", ["password", "deleted", "no password", "snapshot"])
def test_cached_password_stops_working_at_once(change: str) -> None:
    member, _, _ = member_with_auth()
    auth, expected = member.server.auth, errors.AUTH_FAILED
    if change == "password":
        change_password(member)
    elif change == "snapshot":  # even with the same auth revision
        member.server.backend.put(AUTH_USERS, b"u", User(name=b"u", password=NEW_HASH).SerializeToString())
        auth.recover()
    else:
        auth.user_delete("u")
    if change == "no password":
        auth.user_add(pb.AuthUserAddRequest(name="u", options={"no_password": True}))
        expected = NO_PASSWORD_USER
    assert member.error(AUTH + "Authenticate", pb.AuthenticateRequest(name="u", password="pw")) is expected


@pytest.mark.parametrize("changed", [False, True])
def test_last_try_of_a_login_ignores_changes_of_roles_but_not_of_its_password(changed: bool) -> None:
    member, _, _ = member_with_auth(ServerConfig(password_cache_ttl_ns=0))
    jobs = hold_jobs(member)
    call = member.begin(AUTH + "Authenticate", pb.AuthenticateRequest(name="u", password="pw"))
    for number in range(1, _TRIES + 1 + changed):
        member.loop.run_until(lambda: jobs)
        member.server.auth.role_add(f"role{number}")
        if changed and number == _TRIES:
            change_password(member)
        job, done = jobs.pop()
        done(job(), None)
    member.loop.run_until(lambda: call.ended)
    assert call.error is (errors.AUTH_FAILED if changed else None)
    assert changed or pb.AuthenticateResponse.FromString(call.messages[0]).token
