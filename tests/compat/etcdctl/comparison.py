"""Runs an etcdctl command in several setups at once, and compares the output and exit codes.

A setup is an etcdctl and its own server. All servers of a comparison get the same commands, so they have the same
history. The first setup is the reference.

    etcdctl     server      used by
    upstream    upstream    both comparisons, as the reference
    Quorate     upstream    ClientComparison
    Quorate     Quorate     ClientComparison
    upstream    Quorate     ServerComparison
"""

import os
import re
import select
import signal
import subprocess
import tempfile
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import IO, Self

from quorate.client import BlockingClient
from tests.compat.etcdctl.output import Normalizer, Outcome, as_printed_by_3_5, normalize_log_line, without_widths
from tests.compat.members import SingleMember
from tests.support.forking import Run, pidfd_open, start_forked
from tests.support.oracle import LONG_TIMEOUT_FLAGS, REFERENCE, Member, environment, upstream_release
from tests.support.waiting import until

LIMIT_S = 40
HELP_FOOTER = 'Use "quorate --help" for the commands that Quorate adds, such as doctor and top.\n'
"""The only difference between Quorate's `etcdctl --help` and upstream's."""


class Setup:
    """One etcdctl program and the server that it connects to.

    `client` selects the program: "quorate" or an upstream version. `flags` are added to every command.
    """

    def __init__(self, client: str, member: Member, flags: Sequence[str] = ()) -> None:
        self.client = client
        self.member = member
        self.flags = flags
        self.path = "" if client == "quorate" else upstream_release(client, "etcdctl")
        self.normalize = Normalizer(member).normalize
        self.saved: dict[str, str] = {}

    def __str__(self) -> str:
        return f"{self.client} etcdctl with {self.member.kind} server"

    def expand(self, word: str) -> str:
        """Replace `{name}` with a saved value, and ENDPOINT and PEERURL with the server's addresses."""
        word = re.sub(r"\{(\w+)\}", lambda match: self.saved.get(match[1], match[0]), word)
        return word.replace("ENDPOINT", self.member.endpoint).replace("PEERURL", self.member.peer_url)

    def words(self, args: Sequence[str], endpoint: bool = True) -> list[str]:
        first = [f"--endpoints={self.member.endpoint}"] if endpoint else []
        return [*first, *self.flags, *map(self.expand, args)]

    def spawn(
        self, words: list[str], env: dict[str, str] | None, stdin: IO[str] | int, stdout: IO[str], stderr: IO[str]
    ) -> Run | subprocess.Popen[bytes]:
        env, cwd = environment({name: self.expand(value) for name, value in (env or {}).items()}), self.member.owned
        if self.client == "quorate":
            return start_forked("etcdctl", words, env, cwd, stdin, stdout, stderr)
        return subprocess.Popen([self.path, *words], stdin=stdin, stdout=stdout, stderr=stderr, env=env, cwd=cwd)

    def run(
        self,
        args: Sequence[str],
        stdin: str | None = None,
        env: dict[str, str] | None = None,
        endpoint: bool = True,
        limit_s: float = LIMIT_S,
    ) -> Outcome:
        return Command(self, self.words(args, endpoint), stdin, env).wait(limit_s)


class Command:
    """A running etcdctl command that is expected to exit on its own."""

    def __init__(self, setup: Setup, words: list[str], stdin: str | None, env: dict[str, str] | None) -> None:
        self._files = [tempfile.TemporaryFile("w+", errors="surrogateescape", newline="") for _ in range(3)]  # noqa: SIM115
        given, out, err = self._files
        given.write(stdin or "")
        given.seek(0)
        self._process = setup.spawn(words, env, given, out, err)

    def wait(self, limit_s: float = LIMIT_S) -> Outcome:
        if isinstance(self._process, subprocess.Popen):
            # Wait on a pidfd. Popen.wait with a timeout sleeps between checks, which can double the time that a short
            # command takes.
            exited, poller = pidfd_open(self._process.pid), select.poll()
            poller.register(exited, select.POLLIN)
            poller.poll(limit_s * 1000)
            os.close(exited)
            limit_s = 1
        try:
            code = self._process.wait(timeout=limit_s)
        except subprocess.TimeoutExpired:
            self._process.kill()
            raise
        texts = []
        for file in self._files[1:]:
            file.seek(0)
            texts.append(file.read())
        for file in self._files:
            file.close()
        return Outcome(texts[0], texts[1], code)


class Job:
    """A background command, whose output is collected line by line."""

    def __init__(
        self, setup: Setup, args: Sequence[str], stdin: bool, env: dict[str, str] | None, endpoint: bool = True
    ) -> None:
        words = setup.words(args, endpoint)
        read_in, self._stdin = os.pipe() if stdin else (os.open(os.devnull, os.O_RDONLY), -1)
        read_out, write_out = os.pipe()
        self._stdout = os.fdopen(read_out, errors="surrogateescape")
        self._stderr = tempfile.TemporaryFile("w+")  # noqa: SIM115
        with os.fdopen(write_out, "w") as out:
            self.process = setup.spawn(words, env, read_in, out, self._stderr)
        os.close(read_in)
        self.lines: list[str] = []
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        for line in self._stdout:
            self.lines.append(line)

    def write_line(self, line: str) -> None:
        """Write a line to the command's stdin."""
        os.write(self._stdin, line.encode() + b"\n")

    def end_input(self) -> None:
        """Close the command's stdin."""
        if self._stdin >= 0:
            os.close(self._stdin)
            self._stdin = -1

    def wait_lines(self, count: int, timeout_s: float = LIMIT_S) -> None:
        until(lambda: len(self.lines) >= count or self.process.poll() is not None, timeout_s, self.lines)

    def errors(self) -> str:
        """Return what the command has written to stderr so far."""
        return os.pread(self._stderr.fileno(), 1 << 20, 0).decode()

    def end(self, sig: int) -> Outcome:
        if self.process.poll() is None:
            self.process.send_signal(sig)
        self.process.wait(LIMIT_S)
        self._reader.join(LIMIT_S)
        self._stderr.seek(0)
        code = self.process.returncode
        assert code is not None
        return Outcome("".join(self.lines), self._stderr.read(), code)


class Comparison(ABC):
    """Runs each command in several setups (an etcdctl and its server), and compares the results."""

    def __init__(self, *setups: Setup) -> None:
        self.setups = setups
        self.jobs: list[Job] = []

    @abstractmethod
    def view(self, setup: Setup, outcome: Outcome) -> Outcome:
        """Return the part of an outcome that must be equal in all setups."""

    def start(self) -> Self:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda setup: setup.member.start(), self.setups))
        return self

    def end_jobs(self) -> None:
        """Kill all background commands."""
        for job in self.jobs:
            job.process.kill()
            job.process.wait()
            job.end_input()
        self.jobs.clear()

    def close(self) -> None:
        self.end_jobs()
        for setup in self.setups:
            setup.member.close()

    def outcomes(
        self, *args: str, stdin: str | None = None, env: dict[str, str] | None = None, endpoint: bool = True
    ) -> list[Outcome]:
        """Run a command in every setup, without comparing."""
        commands = [Command(setup, setup.words(args, endpoint), stdin, env) for setup in self.setups]
        return [command.wait() for command in commands]

    def run(
        self,
        *args: str,
        stdin: str | None = None,
        env: dict[str, str] | None = None,
        code: int | None = None,
        endpoint: bool = True,
        sort: bool = False,
    ) -> list[Outcome]:
        """Run a command in every setup, and compare the results.

        Pass `sort` if the order of the output lines depends on random IDs.
        """
        found = self.outcomes(*args, stdin=stdin, env=env, endpoint=endpoint)
        self._compare(found, args, sort)
        if code is not None:
            assert found[0].code == code, found[0]
        return found

    def _compare(self, found: Sequence[Outcome], args: Sequence[str] = (), sort: bool = False) -> None:
        seen = [self.view(setup, outcome) for setup, outcome in zip(self.setups, found, strict=True)]
        if "table" in args and re.search(r"ID\d", seen[0].stdout):
            for outcome in seen:
                outcome.stdout = without_widths(outcome.stdout)
        if sort:
            for outcome in seen:
                outcome.stdout = " ".join(
                    sorted(re.sub(r"ID\d+", "ID", part) for part in re.split(r'[\n,"\[\]{} ]+', outcome.stdout))
                )
        for setup, view, outcome in zip(self.setups, seen, found, strict=True):
            assert view == seen[0], (args, str(setup), outcome.stderr)

    def prepare(self, write: Callable[[BlockingClient], object]) -> None:
        """Write test data to every server, without starting etcdctl."""
        for setup in self.setups:
            with BlockingClient(setup.member.endpoint, timeout_s=LIMIT_S) as client:
                write(client)

    def revision(self) -> int:
        """Return the current revision, which is equal on all servers."""
        upstream, *_ = self.run("get", "none", "-w", "json", code=0)
        return int(re.findall(r'"revision":(\d+)', upstream.stdout)[0])

    def save(self, name: str, pattern: str, outcomes: Sequence[Outcome]) -> None:
        """Save what the first regex group of `pattern` matches in each output. Later commands use it as `{name}`."""
        for setup, outcome in zip(self.setups, outcomes, strict=True):
            match = re.search(pattern, outcome.stdout)
            assert match, outcome
            setup.saved[name] = match[1]

    def background(self, *args: str, stdin: bool = False, env: dict[str, str] | None = None) -> list[Job]:
        """Start a long-running command in every setup. With `stdin`, the test can write to it."""
        started = [Job(setup, args, stdin, env) for setup in self.setups]
        self.jobs += started
        return started

    def finish(self, jobs: Sequence[Job], lines: int = 0, sig: int = signal.SIGINT) -> list[Outcome]:
        """Wait until each job has printed `lines` lines or has exited. Then signal the jobs and compare the output."""
        found = []
        for job in jobs:
            if lines:
                job.wait_lines(lines)
                time.sleep(0.05)  # Give unexpected extra lines time to appear.
            found.append(job.end(sig))
        self._compare(found)
        return found


class ClientComparison(Comparison):
    """Compares Quorate's etcdctl with upstream's. Quorate's etcdctl runs against both upstream etcd and Quorate."""

    def __init__(
        self,
        upstream_flags: Sequence[str] = (),
        make: Callable[[str, list[str]], Member] | None = None,
        version: str = REFERENCE,
    ) -> None:
        """Create the setups. `make` is a function that creates a server from its kind and flags.

        Pass `version="3.5"` to compare commands that etcdctl 3.7 no longer has.
        """
        make = make or (lambda kind, flags: SingleMember(kind, flags=flags))
        kind, flags = "upstream" if version == REFERENCE else version, ["--bcrypt-cost=4"]
        self.upstream = Setup(version, make(kind, [*flags, *upstream_flags]))
        self.quorate_on_upstream = Setup("quorate", make(kind, [*flags, *upstream_flags]))
        self.quorate = Setup("quorate", make("quorate", flags))
        super().__init__(self.upstream, self.quorate_on_upstream, self.quorate)

    def view(self, setup: Setup, outcome: Outcome) -> Outcome:
        # Upstream runs `stty` for a password prompt, which prints an error if there is no terminal.
        errors = [line for line in outcome.stderr.splitlines() if line.strip() and not line.startswith("stty: ")]
        errors = [normalize_log_line(line) if line[0] == "{" else line for line in errors]
        out, error = outcome.stdout, "\n".join(errors).partition("\ngoroutine ")[0]
        if setup is self.upstream and out.startswith("A simple command line client for etcd3.\n"):
            out += HELP_FOOTER
        if self.upstream.client == "3.5":
            # Keep only the distinct error lines, because etcdctl 3.5.1 prints some errors twice. Its help text on
            # stdout also has a different format.
            words = ("Error:", "watch was", "Invalid", "Failed")
            error = "\n".join(dict.fromkeys(line for line in errors if line.startswith(words)))
            out = as_printed_by_3_5(out)
            if re.search("usage:", out, re.IGNORECASE):
                out = "" if outcome.code else "help"
        out, error = (re.sub(r"\b\d+((\.\d+)? [kM]B\b|%)", "SIZE", setup.normalize(text)) for text in (out, error))
        error = re.sub(r"message larger than max \(\d+", "message larger than max (SIZE", error)
        # Mask the Raft index and the applied index in the output of `endpoint status`.
        out = re.sub(r"\b(\d+)( *[,│] *)\1( *[,│])", r"INDEX\2INDEX\3", out)
        return Outcome(out, error, outcome.code)


class ServerComparison(Comparison):
    """Runs upstream's etcdctl against two servers or proxies, and compares the results."""

    def __init__(self, upstream: Member, quorate: Member) -> None:
        self.upstream, self.quorate = (Setup(REFERENCE, member, LONG_TIMEOUT_FLAGS) for member in (upstream, quorate))
        super().__init__(self.upstream, self.quorate)

    @classmethod
    def with_flags(cls, *flags: str) -> Self:
        return cls(*(SingleMember(kind, flags=["--bcrypt-cost=4", *flags]) for kind in ("upstream", "quorate")))

    def view(self, setup: Setup, outcome: Outcome) -> Outcome:
        """Return the part of an outcome to compare, which excludes column widths and etcdctl's own log lines."""
        errors = "\n".join(line for line in outcome.stderr.splitlines() if line.startswith("Error:"))
        return Outcome(without_widths(setup.normalize(outcome.stdout)), setup.normalize(errors), outcome.code)


def wait_watchers(setups: Sequence[Setup], count: int) -> None:
    """Wait until each server has `count` watchers, because `etcdctl watch` does not report when it is ready."""
    for setup in setups:
        until(lambda setup=setup: setup.member.watchers() == count, LIMIT_S)


def queue_keys(setup: Setup, name: str) -> list[str]:
    """Return the keys of the holder and the waiters of a lock or election, in queue order."""
    return setup.run(("get", f"{name}/", "--prefix", "--keys-only", "--sort-by=CREATE")).stdout.split()


def wait_for_queue_length(comparison: Comparison, name: str, count: int) -> None:
    """Wait until a lock or election has `count` keys, including the holder's."""
    for setup in comparison.setups:
        until(lambda setup=setup: len(queue_keys(setup, name)) == count, LIMIT_S)
