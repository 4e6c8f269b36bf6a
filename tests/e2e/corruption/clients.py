"""Corrupts the database of a real one-member cluster, and counts the cases in which a client gets a wrong answer.

    python -m tests.e2e.corruption.clients --cases 5000 --seed 1 --servers quorate,upstream

Each server starts on the same files, which Quorate has written, so every page has checksums. The database is corrupted
before the start, or while the member runs. A client then reads everything; see `visit`. A running member must also
rewrite pages and defragment, and is read again after a restart, because a new page would give damage valid checksums.
Each answer is compared with the one that the same server gives on intact files. The verdicts are:

    right       every request has the right answer: the bytes were unused, or the member had a copy of them
    stopped     the member exits or fails a request, and its answers until then are right
    hung        it does not answer in time, and its answers until then are right
    WRONG       a response differs, or the member wrongly says that a user, a permission or a revision does not exist

Quorate fails a case with WRONG or hung, and with BROKEN: it has crashed, or has failed a request without exiting with
an error that names the database. Upstream's verdicts are only counted. Under a running member, a seed selects the same
name or value for both servers, but other offsets depend on the pages that the server has written since its start.
"""

import argparse
import os
import random
import resource
import shutil
import socket
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from tests.e2e.corruption.damage import CORRUPTIONS, IN_ENTRIES, PAGE, Corruption, flip
from tests.e2e.corruption.directories import DB, files_of, trim_database
from tests.e2e.corruption.places import unprotected
from tests.e2e.corruption.visit import Answers, NoAnswerError, Visitor
from tests.support import oracle
from tests.support.internal_errors import InternalError

RIGHT, STOPPED, HUNG, WRONG, BROKEN = VERDICTS = "right", "stopped", "hung", "WRONG", "BROKEN"
TIMEOUTS_S = {"quorate": 30, "upstream": 3}  # a hang of Quorate is a failure, so a busy machine must not cause one
_MEMORY_BYTES = 2 << 30  # a cycle of pages makes upstream allocate without end
_FLAGS = [
    "--heartbeat-interval=10", "--election-timeout=50", "--bcrypt-cost=4", "--unsafe-no-fsync", "--log-level=warn",
    "--snapshot-count=100",
]  # fmt: skip


class Case(NamedTuple):
    seed: int
    corruption: Corruption | None
    is_running: bool
    is_warm: bool = False  # the running member has served everything once, and may have cached it

    @staticmethod
    def draw(seed: int) -> Case:
        rng = random.Random(f"{seed} case")
        if rng.randrange(3):
            return Case(seed, rng.choice(CORRUPTIONS + 2 * IN_ENTRIES), False)
        return Case(seed, rng.choice([flip, *IN_ENTRIES]), True, rng.randrange(3) == 0)

    @property
    def name(self) -> str:
        assert self.corruption is not None
        return f"{'running' if self.is_running else 'stopped'}, {self.corruption.__name__}"

    def corrupt(self, content: bytes) -> bytes:
        return self.corruption(random.Random(self.seed), content, PAGE) if self.corruption else content


class Bench:
    """One member's ports and intact files, on which either server runs."""

    def __init__(self) -> None:
        self._member = member = oracle.Member("quorate", flags=_FLAGS)
        self._database = Path(member.data_dir, DB.removeprefix("d/"))
        self._wanted: dict[tuple[str, bool], Answers] = {}
        try:
            member.start()
            with Visitor(member.endpoint, TIMEOUTS_S["quorate"], {}) as visitor:
                visitor.fill()
            member.stop()
            self._files = files_of(member)
            assert not unprotected(self._files[DB])
        except BaseException:
            member.close()
            raise

    def close(self) -> None:
        self._member.close()

    def run(self, server: str, case: Case) -> tuple[str, str]:
        """Return the verdict of a case, and its reason."""
        self._member.kind = server
        wanted = self._wanted.get((server, case.is_running))
        if wanted is None:
            wanted = self._wanted[server, case.is_running] = {}
            self._visit(Case(0, None, case.is_running, is_warm=True), wanted)
        answers: Answers = {}
        try:
            self._visit(case, answers)
            verdict, reason = RIGHT, ""
        except NoAnswerError as error:
            verdict, reason = HUNG if error.timed_out else STOPPED, str(error)
        except InternalError as error:
            verdict, reason = BROKEN, str(error)
        if wrong := [name for name, answer in answers.items() if answer != wanted[name]]:
            return WRONG, ", ".join(wrong)
        return verdict, reason

    def _visit(self, case: Case, answers: Answers) -> None:
        self._install(self._files[DB] if case.is_running else case.corrupt(self._files[DB]))
        if case.is_running:
            with self._running(answers) as visitor:
                visitor.read("before") if case.is_warm else visitor.log_in("before", "root")
                visitor.commit()
                self._corrupt_in_place(case)
                visitor.read("running")
                visitor.rewrite()
        with self._running(answers) as visitor:
            visitor.read("started")

    def _install(self, database: bytes) -> None:
        shutil.rmtree(self._member.data_dir)
        Path(self._member.log_path).write_bytes(b"")
        for name, content in {**self._files, DB: database}.items():
            path = Path(self._member.data_dir, name.removeprefix("d/"))
            path.parent.mkdir(0o700, parents=True, exist_ok=True)
            path.write_bytes(content)

    def _corrupt_in_place(self, case: Case) -> None:
        """Write only the changed bytes, so that no write of the member is undone."""
        with self._database.open("r+b", buffering=0) as file:
            intact = trim_database(file.read(4 * len(self._files[DB])))
            corrupt = case.corrupt(intact)
            for page in range(0, len(intact), PAGE):
                if intact[page : page + PAGE] != corrupt[page : page + PAGE]:
                    for at in [at for at in range(page, page + PAGE) if intact[at] != corrupt[at]]:
                        os.pwrite(file.fileno(), corrupt[at : at + 1], at)

    @contextmanager
    def _running(self, answers: Answers) -> Iterator[Visitor]:
        member = self._member.start(wait=False)
        process, timeout_s = member.process, TIMEOUTS_S[member.kind]
        try:
            if member.kind != "quorate":
                with suppress(ProcessLookupError):
                    resource.prlimit(process.pid, resource.RLIMIT_DATA, (_MEMORY_BYTES, _MEMORY_BYTES))
            self._await_port(timeout_s)
            with Visitor(member.endpoint, timeout_s, answers) as visitor:
                yield visitor
        except NoAnswerError as error:
            if member.kind == "quorate" and not error.timed_out:
                self._require_exit(str(error))
            raise
        finally:
            process.poll()
            member.kill()

    def _await_port(self, timeout_s: float) -> None:
        deadline_s = time.monotonic() + timeout_s
        while self._member.process.poll() is None and time.monotonic() < deadline_s:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self._member.client_port)) == 0:
                    return
            time.sleep(0.005)

    def _require_exit(self, failure: str) -> None:
        member = self._member
        try:
            status = member.process.wait(TIMEOUTS_S["quorate"])
        except subprocess.TimeoutExpired:
            raise InternalError(f"the member keeps running after {failure}") from None
        fatal = [line for line in member.log().splitlines() if '"level":"fatal"' in line]
        if status <= 0 or not any("member/snap/db" in line for line in fatal):
            raise InternalError(f"exit status {status} without naming the database: {member.log_tail(600)}")


def is_failure(server: str, verdict: str) -> bool:
    return server == "quorate" and verdict not in (RIGHT, STOPPED)


def _print_table(servers: list[str], found: dict[str, Counter[tuple[str, str]]]) -> None:
    rows = {**dict(sorted(found.items())), "total": sum(found.values(), Counter())}
    print(f"{'':26}" + "".join(f"{oracle.KIND_NAMES[server]:^{9 * len(VERDICTS)}}" for server in servers))
    print(f"{'member, corruption':20} cases" + "".join(f"{each:>9}" for _ in servers for each in VERDICTS))
    for name, counts in rows.items():
        cells = "".join(f"{counts[server, each]:9}" for server in servers for each in VERDICTS)
        print(f"{name:20}{counts.total() // len(servers):6}{cells}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cases", type=int, default=5000, help="number of cases")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first case")
    parser.add_argument("--servers", default="quorate", help="quorate, upstream, or both with a comma")
    parser.add_argument("--verbose", action="store_true", help="print every verdict, not only failures")
    options = parser.parse_args()
    servers = options.servers.split(",")
    if not set(servers) <= set(TIMEOUTS_S) or ("upstream" in servers and not oracle.has_upstream()):
        parser.error("--servers takes quorate and upstream; the latter needs `make upstream`")
    oracle.use_fork_server = True
    found: dict[str, Counter[tuple[str, str]]] = defaultdict(Counter)
    failed, begun = 0, time.monotonic()
    with closing(Bench()) as bench:
        for case in map(Case.draw, range(options.seed, options.seed + options.cases)):
            for server in servers:
                verdict, reason = bench.run(server, case)
                found[case.name][server, verdict] += 1
                failed += is_failure(server, verdict)
                if options.verbose or is_failure(server, verdict):
                    print(f"{verdict}: {server}, seed {case.seed}, {case.name}: {reason}", flush=True)
    _print_table(servers, found)
    print(f"{options.cases} cases in {time.monotonic() - begun:.0f} s, {failed} failed")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
