"""Checks that the memory, descriptors and threads of members and backup agents are level under a constant load.

Three members run with TLS, authentication, backups, autopilot, automatic membership and the audit log. load.go
describes the load, and growth.py the rule. Exits with 1 if a process grows or exits, or if a request fails. Bounded
buffers fill in the first half, so a run much shorter than the default can fail without a leak. For that reason,
--short does not judge memory.

The load keeps 6,144 live keys, compacts regularly, and does not reuse keys, leases, watches, users or connections.
About one request in six is a write. The election timeout is 5 s, so that a busy machine does not change the leader.

A leak below the allowance in growth.py passes, and so can one that depends on time instead of requests. Some records
fill slowly, up to a limit: the times of revisions (1.6 MB after 5.5 hours of writes), the last 1,024 closed clients
(under 1 MB), and the last 512 slow calls.

Needs Linux, Go and up to 2 GB of disk. QUORATE_ETCD selects Quorate's executable.
"""

import argparse
import contextlib
import csv
import dataclasses
import os
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import psutil

from bench.kubernetes.processes import BenchmarkError, Generator, build_load, pid_of, workspace
from bench.soak.growth import Sample, growths, table
from quorate.runtime.backup import MODULE as AGENT_MODULE
from tests.support.certificates import Authority
from tests.support.oracle import Member
from tests.support.tls_members import TlsCluster
from tests.support.waiting import until

PROGRESS_INTERVAL_S = 30
LOG_BYTES = 16 << 20  # a member's server log is emptied at this size
FLAGS = (
    "--auto-membership",
    "--autopilot",
    "--backup-keep=all:1m,hourly:off,daily:off,monthly:off",
    "--audit-log=audit.log",  # in each member's working directory
    f"--audit-log-max-bytes={32 << 20}",
    "--max-wals=2",
    "--bcrypt-cost=4",
    "--auth-token-ttl=60",
    "--election-timeout=5000",  # keeps a busy machine from changing the leader
    "--warning-apply-duration=1s",  # and from logging most requests as slow
    "--warning-unary-request-duration=1s",
)


@contextlib.contextmanager
def cluster_and_load(folder: Path) -> Iterator[tuple[list[Member], Generator]]:
    executable = build_load(Path(__file__).parent, folder)
    authority = Authority(folder / "certs")
    pair = authority.issue("soak", "soak")
    (folder / "password").write_text("soak")
    (folder / "archive").mkdir()
    flags = [*FLAGS, f"--initial-root-password-file={folder}/password"]
    flags += [f"--backup-url=file://{folder}/archive", f"--backup-work-dir={folder}"]
    with contextlib.closing(TlsCluster(["quorate"] * 3, authority, pair, pair, flags)) as cluster:
        members = cluster.start().members
        tls = [f"-cacert={authority.cert}", f"-cert={pair.cert}", f"-key={pair.key}"]
        with Generator([str(executable), *tls, *(member.endpoint for member in members)]) as load:
            yield members, load


def processes_of(members: Sequence[Member]) -> dict[str, psutil.Process]:
    """Return the members' processes and their backup agents, by name."""

    def agent_of(parent: psutil.Process) -> psutil.Process:
        def agents() -> list[psutil.Process]:
            return [child for child in parent.children() if AGENT_MODULE in " ".join(child.cmdline())]

        return until(agents, why="a member has not started its backup agent")[0]

    found = {member.name: psutil.Process(pid_of(member)) for member in members}
    return found | {f"{name} agent": agent_of(process) for name, process in found.items()}


def sample(name: str, process: psutil.Process, requests: int, seconds: float) -> Sample:
    try:
        status = dict(line.split(":", 1) for line in Path(f"/proc/{process.pid}/status").read_text().splitlines())
        anonymous = sum(int(status[field].split()[0]) for field in ("RssAnon", "VmSwap")) * 1024
        return Sample(name, requests, round(seconds, 1), anonymous, process.num_fds(), int(status["Threads"]))
    except OSError, KeyError, psutil.Error:
        raise BenchmarkError(f"{name} has exited") from None


def disk_bytes(folder: Path) -> int:
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(f"{parent}/{name}").st_blocks * 512
    return total


def soak(folder: Path, members: Sequence[Member], load: Generator, total: int) -> Iterator[Sample]:
    """Run rounds until `total` requests have been sent, and yield a sample of each process after each round."""
    processes = processes_of(members)
    start_s = time.monotonic()
    requests, report_s = 0, 0.0
    while requests < total:
        requests = load.send("round")["requests"]
        seconds = time.monotonic() - start_s
        samples = [sample(name, process, requests, seconds) for name, process in processes.items()]
        yield from samples
        for member in members:
            if os.path.getsize(member.log_path) > LOG_BYTES:
                os.truncate(member.log_path, 0)
        if seconds >= report_s or requests >= total:
            report_s = seconds + PROGRESS_INTERVAL_S
            memory = ", ".join(f"{each.process} {each.anonymous_bytes / 1e6:.1f}" for each in samples)
            disk = disk_bytes(folder) / 1e6
            print(f"{seconds:5.0f} s {requests:10,} requests; MB: {memory}, disk {disk:.0f}", flush=True)
    load.send("finish")


def run(total: int, samples_path: str) -> list[Sample]:
    """Run the soak, and return its samples. They are written as they are taken, so a failed run leaves them too."""
    samples = []
    with (
        open(samples_path, "w", buffering=1) as file,
        workspace() as folder,
        cluster_and_load(folder) as (members, load),
    ):
        writer = csv.writer(file, lineterminator="\n")
        writer.writerow(field.name for field in dataclasses.fields(Sample))
        try:
            for each in soak(folder, members, load, total):
                samples.append(each)
                writer.writerow(dataclasses.astuple(each))
        except BenchmarkError:
            for member in members:
                print(f"The log of {member.name} ends with:\n{member.log_tail()}", file=sys.stderr)
            raise
    return samples


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.soak", description=__doc__)
    parser.add_argument("--requests", type=int, help="default: 10 million, or 2 million with --short")
    parser.add_argument("--short", action="store_true", help="check everything except memory, in a shorter run")
    parser.add_argument("--samples", metavar="FILE", default=os.devnull, help="write the samples to this CSV file")
    args = parser.parse_args()
    try:
        rows = growths(run(args.requests or (2_000_000 if args.short else 10_000_000), args.samples))
    except (BenchmarkError, ValueError) as error:
        print(f"soak failed: {error}", file=sys.stderr)
        return 1
    if args.short:
        rows = [row for row in rows if row.resource != "anonymous_bytes"]
    print(table(rows))
    return int(not all(row.level for row in rows))


if __name__ == "__main__":
    raise SystemExit(main())
