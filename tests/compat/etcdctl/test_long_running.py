"""watch, lock, elect, keep-alive, make-mirror: the commands that run until a signal."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Sequence

import pytest

from tests.compat.etcdctl.twins import LIMIT_S, Job, Tool, Twins
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = [pytest.mark.oracle, pytest.mark.process]


@pytest.fixture(autouse=True)
def no_leftover_jobs(twins: Twins) -> Iterator[None]:
    """Kill a test's background commands, so that the next test counts only its own watchers."""
    yield
    twins.end_jobs()
    wait_watchers(twins.tools, 0)


def wait_watchers(tools: Sequence[Tool], count: int) -> None:
    """Wait until each server has `count` watchers. `etcdctl watch` prints nothing when it starts."""
    for tool in tools:
        until(lambda tool=tool: tool.member.watchers() == count, LIMIT_S)


def wait_for_queue_length(twins: Twins, name: str, count: int) -> None:
    """Wait until a lock or election has `count` keys, which includes the holder's."""
    for tool in twins.tools:
        until(lambda tool=tool: len(queue_keys(tool, name)) == count, LIMIT_S)


def queue_keys(tool: Tool, name: str) -> list[str]:
    """Return the keys of the holder and the waiters, in queue order."""
    return tool.run(("get", f"{name}/", "--prefix", "--keys-only", "--sort-by=CREATE")).stdout.split()


def put_until_seen(twins: Twins, jobs: list[Job], key: str, lines: int, watchers: int = 1) -> None:
    """Wait until the watches exist, put a key, and wait until every job has printed the event."""
    wait_watchers(twins.tools, watchers)
    twins.run("put", key, "first", code=0)
    for job in jobs:
        job.wait_lines(lines)


@pytest.mark.parametrize(
    ("args", "first", "last"),
    [
        (["w/a"], 3, 12),
        (["w/", "--prefix", "--prev-kv"], 3, 19),
        (["w/a", "w/c", "-w", "json"], 1, 5),
        (["w/", "--prefix", "--prev-kv", "-w", "fields"], 11, 67),
        (["w/", "--prefix", "--hex", "--progress-notify"], 3, 15),
        (["w/a", "--", "sh", "-c", "echo $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE"], 4, 16),
    ],
)
def test_watch_output_matches_upstream(twins: Twins, args: list[str], first: int, last: int) -> None:
    """`first` and `last`: how many lines there are after the first and the last event."""
    twins.run("del", "w/", "--prefix")
    jobs = twins.jobs_of("watch", *args)
    put_until_seen(twins, jobs, "w/a", first)
    for words in (["put", "w/b", "2"], ["put", "w/a", "3"], ["del", "w/a"], ["put", "w/a", "end"]):
        twins.run(*words)
    for job in jobs:
        job.wait_lines(last)
    twins.finish(jobs)


@pytest.mark.parametrize("command", [["sh", "-c", "kill -9 $$"], ["sh", "-c", "exit 3"], ["/none"], ["none"], ["/tmp"]])
def test_lock_and_watch_report_failed_child_command_as_upstream_does(twins: Twins, command: list[str]) -> None:
    """The last line of stderr has the reason for the failure."""
    twins.run("put", "failing", "x", code=0)
    for words in (["lock", "failing"], ["watch", "failing", "--rev=1"]):
        found = twins.all(*words, "--", *command)
        seen = [(each.code, each.stderr.splitlines()[-1]) for each in found]
        assert seen == [seen[0]] * len(found)


def test_watch_errors_and_environment_variables_match_upstream(twins: Twins) -> None:
    for number in range(4):
        twins.run("put", "k", str(number))
    revision = twins.revision()
    twins.run("compaction", str(revision), code=0)
    twins.run("watch", "k", f"--rev={revision - 2}", code=5)
    twins.run("watch", "k", f"--rev={revision - 2}", "-w", "json", code=5)
    for args in (
        [],
        ["k", "--"],
        ["k", "e", "--prefix"],
        ["--", "echo"],
    ):
        twins.run("watch", *args, code=128)
    twins.run("watch", env={"ETCDCTL_WATCH_RANGE_END": "x"}, code=128)
    twins.run("watch", "k", env={"ETCDCTL_WATCH_KEY": "k"}, code=128)
    jobs = twins.jobs_of("watch", "k", f"--rev={revision}", "--", "sh", "-c", "exit 3")
    for job in jobs:
        assert job.process.wait(LIMIT_S) == 1
    jobs = twins.jobs_of("watch", "--", "echo", "seen", env={"ETCDCTL_WATCH_KEY": "envkey"})
    put_until_seen(twins, jobs, "envkey", 4)
    twins.finish(jobs)


def test_interactive_watch_skips_invalid_lines_and_exits_at_end_of_input(twins: Twins) -> None:
    jobs = twins.jobs_of("watch", "-i", stdin=True)
    for job in jobs:
        for line in ("nonsense", "", "watch", "watch i1", "watch i2 --prefix"):
            job.say(line)
    put_until_seen(twins, jobs, "i1", 3, watchers=2)
    twins.run("put", "i2x", "v")
    for job in jobs:
        job.wait_lines(6)
        job.say("progress")
        job.end_input()
        assert job.process.wait(LIMIT_S) == 3


def test_watch_survives_server_restart(twins: Twins) -> None:
    job = Job(twins.quorate, ("watch", "r", "--prefix"), False, None)
    twins.jobs.append(job)
    wait_watchers([twins.quorate], 1)
    twins.run("put", "r1", "v", code=0)
    job.wait_lines(3)
    twins.quorate.member.stop()
    twins.quorate.member.start()
    twins.run("put", "r2", "v", code=0)
    job.wait_lines(6)
    assert job.lines[3:] == ["PUT\n", "r2\n", "v\n"]
    job.end(signal.SIGINT)


@pytest.mark.parametrize("sig", [signal.SIGINT, signal.SIGTERM])
def test_signal_releases_lock_to_next_waiter(twins: Twins, sig: int) -> None:
    jobs = twins.jobs_of("lock", "l1")
    for job in jobs:
        job.wait_lines(2)
    waiting = twins.jobs_of("lock", "l1")
    wait_for_queue_length(twins, "l1", 2)
    assert not any(job.lines for job in waiting)
    twins.finish(jobs, sig)
    for job in waiting:
        job.wait_lines(2)
    twins.finish(waiting, sig)
    twins.run("get", "l1/", "--prefix", "--keys-only")


def test_lock_runs_command_and_returns_its_exit_code(twins: Twins) -> None:
    twins.run("lock", "l2", "sh", "--", "-c", "echo ${ETCD_LOCK_KEY%/*}; exit 7", code=7)
    twins.run("lock", "l2", "--ttl=3", "true", code=0)
    twins.run("lock", "l2", "none-such", code=1)
    twins.run("lock", code=128)


def test_interrupt_while_waiting_for_lock_matches_upstream(twins: Twins) -> None:
    holders = twins.jobs_of("lock", "l3")
    for job in holders:
        job.wait_lines(2)
    waiting = twins.jobs_of("lock", "l3")
    wait_for_queue_length(twins, "l3", 2)
    twins.finish(waiting)
    twins.finish(holders)


def test_waiter_with_revoked_lease_does_not_get_lock(twins: Twins) -> None:
    """The waiter exits with an error and does not run its command."""
    holders = twins.jobs_of("lock", "l4")
    for job in holders:
        job.wait_lines(2)
    waiting = twins.jobs_of("lock", "l4", "echo", "mine")
    wait_for_queue_length(twins, "l4", 2)
    for tool in twins.tools:
        assert tool.run(("lease", "revoke", queue_keys(tool, "l4")[1].rpartition("/")[2])).code == 0
    twins.finish(holders)
    for job in waiting:
        assert job.process.wait(LIMIT_S) == 1
    twins.finish(waiting)


def test_elect_passes_leadership_to_next_candidate_and_notifies_observer(twins: Twins) -> None:
    observers = twins.jobs_of("elect", "-l", "e1")
    lines = 2
    first = twins.jobs_of("elect", "e1", "one")
    for job in (*first, *observers):
        job.wait_lines(lines)
    second = twins.jobs_of("elect", "e1", "two")
    wait_for_queue_length(twins, "e1", 2)
    twins.finish(first)
    for job in second:
        job.wait_lines(lines)
    for job in observers:
        job.wait_lines(2 * lines)
    twins.finish(second)
    twins.finish(observers)
    for args in ([], ["e"], ["e", "p", "-l"], ["a", "b", "c"]):
        twins.run("elect", *args, code=128)


def test_keep_alive_renews_lease_until_it_is_revoked(twins: Twins) -> None:
    twins.save("lease", r"lease (\w+) granted", twins.run("lease", "grant", "6"))
    jobs = twins.jobs_of("lease", "keep-alive", "{lease}")
    for job in jobs:
        job.wait_lines(3)
    twins.run("lease", "revoke", "{lease}", code=0)
    for job in jobs:
        assert job.process.wait(LIMIT_S) == 0
        assert job.end(signal.SIGTERM).stdout.endswith("expired or revoked.\n")


def wait_copies(twins: Twins, wanted: str) -> None:
    for tool in twins.tools:
        until(lambda tool=tool: tool.run(("get", "copy/", "--prefix")).stdout == wanted, LIMIT_S)


def test_make_mirror_copies_existing_keys_and_later_changes(twins: Twins) -> None:
    twins.run("put", "m/1", "v1")
    for tool in twins.tools:
        job = Job(tool, ("make-mirror", "ENDPOINT", "--prefix=m/", "--dest-prefix=copy/"), False, None)
        twins.jobs.append(job)
    wait_copies(twins, "copy/1\nv1\n")
    twins.run("put", "m/2", "v2")
    twins.run("del", "m/1")
    wait_copies(twins, "copy/2\nv2\n")
    twins.run("make-mirror", code=128)


def test_make_mirror_authenticates_to_destination(twins: Twins) -> None:
    """Covers a wrong password, a password in --dest-user, and one in --dest-password."""
    twins.run("user", "add", "root:pw", code=0)
    twins.run("put", "u/1", "v1", code=0)
    destinations = [Member("upstream", flags=["--bcrypt-cost=4"]) for _ in twins.tools]
    try:
        for member in destinations:
            member.start(wait=False)
        for member, tool in zip(destinations, twins.tools, strict=True):
            member.wait_healthy()
            tool.saved["dest"] = member.endpoint
            for words in (["user", "add", "root:pw"], ["auth", "enable"]):
                assert tool.run([f"--endpoints={member.endpoint}", *words], endpoint=False).code == 0
        found = twins.all("make-mirror", "{dest}", "--prefix=u/", "--dest-user=root:bad", "--command-timeout=2s")
        assert len({(each.code, each.stderr.splitlines()[-1]) for each in found}) == 1, found
        for number, words in enumerate((["--dest-user=root:pw"], ["--dest-user=root", "--dest-password=pw"])):
            jobs = twins.jobs_of("make-mirror", "{dest}", "--prefix=u/", f"--dest-prefix=to{number}/", *words)
            for tool in twins.tools:
                words = [f"--endpoints={tool.saved['dest']}", "--user=root:pw", "get", f"to{number}/1", "-w", "json"]
                until(lambda tool=tool, words=words: '"count":1' in tool.run(words, endpoint=False).stdout, LIMIT_S)
            for job in jobs:
                job.end(signal.SIGINT)
    finally:
        for member in destinations:
            member.close()
        twins.run("user", "delete", "root", code=0)
