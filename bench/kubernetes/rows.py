"""The rows of the benchmark, and how each is measured. Every group of rows starts its own members."""

import json
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import pairwise

from bench.kubernetes import processes
from bench.kubernetes.processes import BenchmarkError, Generator, Testbed, measure, memory_of, wait_until_idle
from bench.kubernetes.results import SERVERS, Row, Sample
from quorate.base.gotext import parse_duration
from tests.support.oracle import Member

CREATE_IN_FLIGHT = 64
PODS = {3: 20_000, 1: 100_000}  # by the number of members
MEMORY_KEYS = 100_000
START_REVISIONS, START_KEYS = 1_000_000, 1_000
# Single puts follow every bulk load. They outnumber --snapshot-count, so that a start replays no bulk transaction.
SINGLE_PUTS = 12_000
# With the default of 5,000 entries, the Raft log would keep 200 MB of bulk transactions in memory.
BULK_FLAG = "--snapshot-catchup-entries=100"
PROBED_IN_FLIGHT = 2  # with more bulk transactions in flight, the probe would measure their queue


@dataclass(frozen=True)
class Options:
    """The sizes of a run; see `--help`."""

    rounds: int
    scale: float
    keys: int | None
    growth_keys: list[int]
    growth_rounds: int
    backups: bool

    def scaled(self, count: int) -> int:
        """Apply --scale to a number of operations."""
        return max(1, round(count * self.scale))


@dataclass(frozen=True)
class Load:
    """A throughput row. Both servers get the same number of operations, so that they hold the same data."""

    group: str
    workload: str
    in_flight: int
    count: int

    @property
    def name(self) -> str:
        """The name that selects this row."""
        return f"{self.group}/{self.workload}/{self.in_flight}"

    def row(self) -> Row:
        """Return an empty row."""
        where = {"leader": "3 members", "follower": "3 members via follower", "single": "1 member"}[self.group]
        what = {"list": "paged list", "compact": "compaction", "fanout": "watch fan-out"}
        in_flight = "" if self.workload in ("list", "compact") else f", {self.in_flight:,} in flight"
        return Row(self.name, "load", f"{where}, {what.get(self.workload, self.workload)}{in_flight}")

    def via(self, members: list[Member]) -> Member:
        """Return the member that the client connects to. The first member is the leader."""
        return members[-1] if self.group == "follower" else members[0]

    def sample(self, generator: Generator, members: list[Member], count: int) -> Sample:
        """Measure one round."""
        return measure(generator, members, self.via(members), self.workload, self.in_flight, count)


@dataclass(frozen=True)
class Delay:
    """A latency row: the time until a watch on a follower has reached a write."""

    name: str
    workload: str
    write_via: str
    count: int = 500

    def row(self) -> Row:
        """Return an empty row."""
        return Row(self.name, "delay", f"{self.workload} on follower, write via {self.write_via}")

    def sample(self, generator: Generator, members: list[Member], count: int) -> Sample:
        """Measure one round. The first member is the leader."""
        via = members[-1] if self.write_via == "follower" else members[0]
        endpoints = {"endpoint": members[-1].endpoint, "write_endpoint": via.endpoint}
        generator.send({"workload": self.workload, "in_flight": 1, "count": count, **endpoints})
        figures = generator.send("start")
        wait_until_idle(members)
        return figures


# Most counts take etcd about 2 s on two cores. The mixed rows need 6,000 operations to include their compaction.
THREE_MEMBERS: tuple[Load | Delay, ...] = (
    Load("leader", "update", 1, 700),
    Load("leader", "update", 64, 3_000),
    Load("leader", "put", 1, 900),
    Load("leader", "get", 1, 1_500),
    Load("leader", "list", 1, 60_000),
    Load("leader", "mixed", 64, 6_000),
    Load("follower", "update", 1, 600),
    Load("follower", "update", 64, 3_000),
    Load("follower", "put", 1, 900),
    Load("follower", "put", 64, 6_000),
    Load("follower", "get", 1, 1_200),
    Load("follower", "list", 1, 60_000),
    Load("follower", "mixed", 64, 6_000),
    Load("follower", "fanout", 8, 1_500),
    Load("follower", "keepalive", 8, 5_000),
    Delay("delay/event", "event", "leader"),
    Delay("delay/own-event", "event", "follower"),
    Delay("delay/progress", "progress", "leader"),
)
ONE_MEMBER = (
    Load("single", "update", 64, 5_000),
    Load("single", "compact", 64, 12_000),  # these describe the updates that create the history
    Load("single", "keepalive", 8, 20_000),
    Load("single", "put", 64, 15_000),
    Load("single", "put", 1_000, 15_000),
)
LOAD_ROWS = tuple(load.name for load in THREE_MEMBERS + ONE_MEMBER if isinstance(load, Load))
MAIN_ROWS = ("floor", *(load.name for load in THREE_MEMBERS + ONE_MEMBER), "memory")
ALL_ROWS = (*MAIN_ROWS, "start", "growth")


def select(patterns: Collection[str], known: Collection[str] = ALL_ROWS) -> list[str]:
    """Return the rows that contain a pattern as whole parts of their name. Raises ValueError if a pattern has none."""
    selected: set[str] = set()
    for pattern in patterns:
        matches = MAIN_ROWS if pattern == "main" else [name for name in known if f"/{pattern}/" in f"/{name}/"]
        if not matches:
            raise ValueError(f"no row matches {pattern!r}; --help lists the rows")
        selected.update(matches)
    return [name for name in known if name in selected or not patterns]


def order(round_number: int) -> list[str]:
    """Return the servers in the order of a round. The server that goes first alternates."""
    return list(reversed(SERVERS) if round_number % 2 else SERVERS)


def turns(rounds: int) -> list[tuple[int, str]]:
    """Return the round number and the server of each measurement of a row."""
    return [(number, server) for number in range(rounds) for server in order(number)]


def floor(testbed: Testbed, options: Options) -> Iterator[Row]:
    """Measure a round trip between two processes, without and with a durable append."""
    variants = (
        (Row("floor/tls", "floor", "mutual TLS round trip"), "", 5_000),
        (Row("floor/tls+fsync", "floor", "mutual TLS round trip and fsync"), str(testbed.folder / "floor"), 1_500),
    )
    with testbed.generator() as server, testbed.generator() as client:
        for row, path, count in variants:
            for _ in range(options.rounds):
                endpoint = server.send({"workload": "echo", "path": path})["endpoint"]
                figures = client.run("round-trip", endpoint, 1, options.scaled(count))
                row.add("floor", {"rate": figures["operations"] / figures["seconds"], **figures})
            yield row


def pod_workloads(size: int, loads: list[Load | Delay], testbed: Testbed, options: Options) -> Iterator[Row]:
    """Fill a cluster of each server with pods, and let the two take turns at each load."""
    pods = options.keys or PODS[size]
    with ExitStack() as stack:
        clusters = {
            server: stack.enter_context(testbed.cluster(server, size, with_backups=options.backups))
            for server in SERVERS
        }
        generators = {server: stack.enter_context(testbed.generator(pods)) for server in SERVERS}

        def run(load: Load | Delay, counts: list[int]) -> Row:
            row = load.row()
            for number, server in turns(len(counts)):
                row.add(server, load.sample(generators[server], clusters[server], counts[number]))
            if not all(processes.is_leader(members[0]) for members in clusters.values()):
                raise BenchmarkError(f"the leader changed during {load.name}; repeat the row on a quiet machine")
            return row

        create = Load("leader" if size > 1 else "single", "create", CREATE_IN_FLIGHT, pods)
        parts = min(options.rounds, pods)
        yield run(create, [len(range(part, pods, parts)) for part in range(parts)])
        if size == 1:
            samples = {server: [memory_of(members[0])] for server, members in clusters.items()}
            yield Row("single/memory", "memory", f"1 member, {pods:,} pods", samples)
        for load in loads:
            yield run(load, [options.scaled(load.count)] * options.rounds)


def memory(testbed: Testbed, options: Options) -> Iterator[Row]:
    """Measure the memory of a new member after single puts of small values."""
    keys = options.keys or MEMORY_KEYS
    row = Row("memory", "memory", f"1 member, {keys:,} small keys")
    for _, server in turns(options.rounds):
        with testbed.cluster(server, 1) as (member,), testbed.generator() as generator:
            generator.run("insert", member.endpoint, 200, keys, keys=keys)
            time.sleep(2 * min(options.scale, 1))  # the member commits and frees its buffers
            row.add(server, memory_of(member))
    yield row


def restart(testbed: Testbed, member: Member, keys: int) -> Sample:
    """Restart a member, measure the time until it is healthy and its memory, and check its data."""
    revision = member.metric("etcd_debugging_mvcc_current_revision")
    member.stop(timeout=processes.START_TIMEOUT_S)
    began = time.perf_counter()
    member.start(wait=False).wait_healthy(processes.START_TIMEOUT_S)
    sample = {"start_s": time.perf_counter() - began, "start_cpu_s": processes.cpu_seconds([member])}
    wait_until_idle([member])
    sample |= memory_of(member)
    if member.metric("etcd_debugging_mvcc_current_revision") != revision:
        raise BenchmarkError(f"{SERVERS[member.kind]} is not at revision {revision:.0f} after its restart")
    with testbed.generator() as generator:
        generator.run("verify", member.endpoint, 1, 100, keys=keys)
    return sample


def split(puts: int, options: Options) -> tuple[int, int]:
    """Divide at least two puts into those of bulk transactions and single puts."""
    single = min(options.scaled(SINGLE_PUTS), puts // 2)
    return puts - single, single


def start(testbed: Testbed, options: Options) -> Iterator[Row]:
    """Measure the start of a member with a long history of few keys."""
    revisions = max(options.scaled(START_REVISIONS), START_KEYS)
    row = Row("start", "start", f"{revisions:,} revisions of {START_KEYS:,} keys")
    bulk, single = split(revisions, options)
    with ExitStack() as stack:
        members = {server: stack.enter_context(testbed.cluster(server, 1, BULK_FLAG))[0] for server in SERVERS}
        for member in members.values():
            with testbed.generator() as generator:
                generator.run("bulk", member.endpoint, 8, bulk, keys=START_KEYS)
                generator.run("insert", member.endpoint, 64, single, first=bulk, keys=START_KEYS)
        wait_until_idle(list(members.values()))
        for _, server in turns(options.rounds):
            row.add(server, restart(testbed, members[server], START_KEYS))
    yield row


def longest_steps(member: Member) -> list[dict[str, str]]:
    """Return Quorate's ten longest event-loop steps above 1 ms since it became ready, longest first. etcd has none."""
    return list(json.loads(member.get("/debug/vars")).get("quorate.longest_steps", []))


def probed_bulk_load(testbed: Testbed, generator: Generator, member: Member, first: int, count: int) -> Sample:
    """Add keys while another process probes the member, and return the longest pause and step of that time."""
    generator.prepare("bulk", member.endpoint, PROBED_IN_FLIGHT, count, first=first, keys=first + count)
    with testbed.generator() as probe:
        probe.prepare("probe", member.endpoint)
        longest_steps(member)  # serving the first request for this page can itself be a long step
        earlier = longest_steps(member)
        probe.send("start")
        load_seconds = generator.send("start")["seconds"]
        time.sleep(2 * processes.IDLE_WINDOW_S)  # the last commit can cause a pause too
        sample = {**probe.send("stop"), "load_s": load_seconds}
    if steps := [step for step in longest_steps(member) if step not in earlier]:
        sample |= {"step_ms": parse_duration(steps[0]["took"]) / 1e6, "steps": steps}
    return sample


def growth(testbed: Testbed, options: Options) -> Iterator[Row]:
    """Grow one member of each server in stages. A stage is a probed bulk load, single puts and a restart.

    The probe shows what a client experiences: consecutive steps add up, and so does time in which the member or the
    probe has no core. The longest step is free of the probe's own delays and of queueing, but it is wall-clock time
    too. A pause that is not well above the timer noise may have been caused by the machine.
    """
    sizes = {keys: Row(f"growth/{keys}", "growth", f"{keys:,} keys") for keys in options.growth_keys}
    pauses = {keys: Row(f"pause/{keys}", "pause", f"growing to {keys:,} keys") for keys in options.growth_keys}
    for number in range(options.growth_rounds):
        with ExitStack() as stack:
            members = {server: stack.enter_context(testbed.cluster(server, 1, BULK_FLAG))[0] for server in SERVERS}
            for before, keys in pairwise([0, *options.growth_keys]):
                bulk, single = split(keys - before, options)
                for server in order(number):
                    member = members[server]
                    with testbed.generator() as load:
                        pause = probed_bulk_load(testbed, load, member, before, bulk)
                        puts = measure(load, [member], member, "insert", 64, single, first=before + bulk, keys=keys)
                    pauses[keys].add(server, pause)
                    sizes[keys].add(server, puts | restart(testbed, member, keys))
                yield sizes[keys]
                yield pauses[keys]


def groups(selected: Collection[str]) -> Iterator[Callable[[Testbed, Options], Iterator[Row]]]:
    """Yield the measurements of the selected rows. Each yields a row whenever it has new results for it."""
    if "floor" in selected:
        yield floor
    for size, loads in ((3, THREE_MEMBERS), (1, ONE_MEMBER)):
        if chosen := [load for load in loads if load.name in selected]:
            yield partial(pod_workloads, size, chosen)
    yield from (group for group in (memory, start, growth) if group.__name__ in selected)
