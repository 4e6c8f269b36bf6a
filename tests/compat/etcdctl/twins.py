"""Runs Quorate's etcdctl and upstream's side by side, on separate servers with the same history.

Upstream's etcdctl uses an upstream server. Quorate's uses a second upstream server and a Quorate server. `run(*args)`
runs one command in all three setups at once and asserts equal stdout, stderr and exit code, ignoring IDs and times. If
upstream is 3.5.1, only the error in stderr is compared, and `change` converts Quorate's output to the format of 3.5.1.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import tempfile
import threading
from collections.abc import Callable, Sequence

from tests.compat.etcdctl.forking import ForkServer, Run
from tests.compat.parity.pair import Outcome, Side, level, without_widths
from tests.support.oracle import REFERENCE, Member, environment, upstream_release
from tests.support.waiting import until

LIMIT_S = 40
HELP_FOOTER = 'Use "quorate --help" for the commands that Quorate adds, such as doctor and top.\n'
"""The only difference between Quorate's `etcdctl --help` and upstream's."""


class Tool:
    """One etcdctl and the server it talks to. `forks` starts ours; without it the tool is the real one of a version."""

    def __init__(self, member: Member, forks: ForkServer | None = None, version: str = "") -> None:
        self.forks = forks
        self.path = "" if forks else upstream_release(version or REFERENCE, "etcdctl")
        self.member = member
        self.side = Side(member)
        self.saved: dict[str, str] = {}

    def fill(self, word: str) -> str:
        """Put in what `save` kept, and what is this tool's own."""
        word = re.sub(r"\{(\w+)\}", lambda match: self.saved.get(match[1], match[0]), word)
        return word.replace("ENDPOINT", self.member.endpoint).replace("PEERURL", self.member.peer_url)

    def words(self, args: Sequence[str], endpoint: bool = True) -> list[str]:
        first = [f"--endpoints={self.member.endpoint}"] if endpoint else []
        return [*first, *[self.fill(word) for word in args]]

    def begin(
        self, args: Sequence[str], stdin: str | None = None, env: dict[str, str] | None = None, endpoint: bool = True
    ) -> Running:
        return Running(self, self.words(args, endpoint), stdin, {k: self.fill(v) for k, v in (env or {}).items()})

    def run(
        self,
        args: Sequence[str],
        stdin: str | None = None,
        env: dict[str, str] | None = None,
        endpoint: bool = True,
        limit_s: float = LIMIT_S,
    ) -> Outcome:
        return self.begin(args, stdin, env, endpoint).end(limit_s)


class Running:
    """A command that will end by itself."""

    def __init__(self, tool: Tool, words: list[str], stdin: str | None, env: dict[str, str]) -> None:
        self._files = [tempfile.TemporaryFile("w+", errors="surrogateescape", newline="") for _ in range(3)]  # noqa: SIM115
        given, out, err = self._files
        given.write(stdin or "")
        given.seek(0)
        self._process: Run | subprocess.Popen[str]
        if tool.forks is not None:
            self._process = tool.forks.start(words, environment(env), tool.member.owned, given, out, err)
        else:
            self._process = subprocess.Popen(
                [tool.path, *words],
                stdin=given,
                stdout=out,
                stderr=err,
                env=environment(env),
                cwd=tool.member.owned,
            )

    def end(self, limit_s: float = LIMIT_S) -> Outcome:
        """Wait for it."""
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


class Twins:
    """The real tool with a real server, ours with a real server, ours with our server."""

    def __init__(
        self, real_flags: Sequence[str] = (), make: Callable[[str, list[str]], Member] | None = None, version: str = ""
    ) -> None:
        """Make all; `real_flags` are for the real servers; `make` makes a server of a kind with flags.

        `version` is the real ones', for what only an old one has.
        """
        make = make or (lambda kind, flags: Member(kind, flags=flags))
        self.old = version == "3.5"
        flags = ["--bcrypt-cost=4"]
        self.upstream = Tool(make(version or "upstream", [*flags, *real_flags]), version=version)
        self.forks = ForkServer()
        self.quorate = Tool(make(version or "upstream", [*flags, *real_flags]), self.forks)
        self.own = Tool(make("quorate", flags), self.forks)
        self.tools = (self.upstream, self.quorate, self.own)
        self.jobs: list[Job] = []

    def start(self) -> Twins:
        for tool in self.tools:
            tool.member.start(wait=False)
        for tool in self.tools:
            tool.member.wait_healthy()
        return self

    def end_jobs(self) -> None:
        """Kill what still runs."""
        for job in self.jobs:
            job.process.kill()
            job.process.wait()
        self.jobs.clear()

    def close(self) -> None:
        self.end_jobs()
        for tool in self.tools:
            tool.member.close()
        self.forks.close()

    def all(
        self,
        *args: str,
        stdin: str | None = None,
        env: dict[str, str] | None = None,
        endpoint: bool = True,
    ) -> list[Outcome]:
        """Run with all and return what they did."""
        return [each.end() for each in [tool.begin(args, stdin, env, endpoint) for tool in self.tools]]

    def run(
        self,
        *args: str,
        stdin: str | None = None,
        env: dict[str, str] | None = None,
        code: int | None = None,
        endpoint: bool = True,
        sort: bool = False,
    ) -> list[Outcome]:
        """Run a command in every setup and compare. `sort` is for output that is ordered by random IDs."""
        found = self.all(*args, stdin=stdin, env=env, endpoint=endpoint)
        seen = self.views(found)
        if "table" in args and re.search(r"ID\d", seen[0].stdout):
            for outcome in seen:
                outcome.stdout = without_widths(outcome.stdout)
        if sort:
            for outcome in seen:
                outcome.stdout = " ".join(
                    sorted(re.sub(r"ID\d+", "ID", part) for part in re.split(r'[\n,"\[\]{} ]+', outcome.stdout))
                )
        assert seen[1] == seen[0], (args, "a real server", found[1].stderr)
        assert seen[2] == seen[0], (args, "our server", found[2].stderr)
        if code is not None:
            assert found[0].code == code, found[0]
        return found

    def revision(self) -> int:
        """Return the present revision, the same one with all."""
        upstream, *_ = self.run("get", "none", "-w", "json", code=0)
        return int(re.findall(r'"revision":(\d+)', upstream.stdout)[0])

    def save(self, name: str, pattern: str, outcomes: Sequence[Outcome]) -> None:
        """Keep a part of each output under a name, for `{name}` in later commands."""
        for tool, outcome in zip(self.tools, outcomes, strict=True):
            match = re.search(pattern, outcome.stdout)
            assert match, outcome
            tool.saved[name] = match[1]

    def jobs_of(self, *args: str, stdin: bool = False, env: dict[str, str] | None = None) -> list[Job]:
        """Start a long-running command with all."""
        started = [Job(tool, args, stdin, env) for tool in self.tools]
        self.jobs += started
        return started

    def finish(self, jobs: Sequence[Job], sig: int = signal.SIGINT) -> list[Outcome]:
        """Interrupt all and compare everything."""
        found = [job.end(sig) for job in jobs]
        seen = self.views(found)
        assert seen[1] == seen[0], ("a real server", found[1].stderr)
        assert seen[2] == seen[0], ("our server", found[2].stderr)
        return found

    def views(self, found: Sequence[Outcome]) -> list[Outcome]:
        """What an operator sees of each, normalised."""
        return [self._view(tool, outcome) for tool, outcome in zip(self.tools, found, strict=True)]

    def _view(self, tool: Tool, outcome: Outcome) -> Outcome:
        # The real one runs `stty` to ask for a password, and minds no terminal.
        errors = [line for line in outcome.stderr.splitlines() if line.strip() and not line.startswith("stty: ")]
        errors = [log_line(line) if line[0] == "{" else line for line in errors]
        out, error = outcome.stdout, "\n".join(errors).partition("\ngoroutine ")[0]
        if tool is self.upstream and out.startswith("A simple command line client for etcd3.\n"):
            out += HELP_FOOTER
        if self.old:
            # 3.5.1 says some errors twice, and its help has another form, which an error prints on stdout.
            words = ("Error:", "watch was", "Invalid", "Failed")
            error = "\n".join(dict.fromkeys(line for line in errors if line.startswith(words)))
            out = level(out)
            if re.search("usage:", out, re.IGNORECASE):
                out = "" if outcome.code else "help"
        out, error = (re.sub(r"\b\d+((\.\d+)? [kM]B\b|%)", "SIZE", tool.side.normal(text)) for text in (out, error))
        error = re.sub(r"message larger than max \(\d+", "message larger than max (SIZE", error)
        out = re.sub(r"\b(\d+)( *[,│] *)\1( *[,│])", r"INDEX\2INDEX\3", out)  # committed and applied: endpoint status
        return Outcome(out, error, outcome.code)


def log_line(text: str) -> str:
    """Return a line of the client's log without what differs each time."""
    fields = {**json.loads(text), "ts": "TS"}
    fields["caller"] = re.sub(r"@v[\d.]+", "", fields["caller"])
    if "DeadlineExceeded" in fields.get("error", ""):  # how far it came by then, and why no further, may differ
        fields["error"] = fields["peer"] = ""
    return re.sub(r"0x[0-9a-f]{8,}", "POINTER", re.sub(r"LocalAddr: '[^']*'", "LocalAddr", json.dumps(fields)))


class Job:
    """A running command."""

    def __init__(
        self, tool: Tool, args: Sequence[str], stdin: bool, env: dict[str, str] | None, endpoint: bool = True
    ) -> None:
        words = tool.words(args, endpoint)
        read_in, self._say = os.pipe() if stdin else (os.open(os.devnull, os.O_RDONLY), -1)
        read_out, write_out = os.pipe()
        self._stdout = os.fdopen(read_out, errors="surrogateescape")
        self._stderr = tempfile.TemporaryFile("w+")  # noqa: SIM115
        self.process: Run | subprocess.Popen[bytes]
        with os.fdopen(write_out, "w") as out:
            if tool.forks is not None:
                self.process = tool.forks.start(words, environment(env), tool.member.owned, read_in, out, self._stderr)
            else:
                self.process = subprocess.Popen(
                    [tool.path, *words],
                    stdin=read_in,
                    stdout=out,
                    stderr=self._stderr,
                    env=environment(env),
                    cwd=tool.member.owned,
                )
        os.close(read_in)
        self.lines: list[str] = []
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        for line in self._stdout:
            self.lines.append(line)

    def say(self, line: str) -> None:
        """Write a line to its stdin."""
        os.write(self._say, line.encode() + b"\n")

    def end_input(self) -> None:
        """Close its stdin."""
        os.close(self._say)

    def wait_lines(self, count: int, timeout_s: float = LIMIT_S) -> None:
        until(lambda: len(self.lines) >= count or self.process.poll() is not None, timeout_s, self.lines)

    def end(self, sig: int) -> Outcome:
        if self.process.poll() is None:
            self.process.send_signal(sig)
        self.process.wait(LIMIT_S)
        self._reader.join(LIMIT_S)
        self._stderr.seek(0)
        code = self.process.returncode
        assert code is not None
        return Outcome("".join(self.lines), self._stderr.read(), code)
