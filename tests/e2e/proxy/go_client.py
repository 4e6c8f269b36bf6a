"""Drives go_client.go, which runs each action of etcd's Go client on several paths to one member."""

import json
import subprocess
import threading
from collections import defaultdict
from pathlib import Path

from tests.support.waiting import until


class GoClients:
    """Starts actions on every path, and compares all that they have observed with what the test expects."""

    def __init__(self, program: Path, endpoints: dict[str, str]) -> None:
        self.endpoints = endpoints  # by path
        self.expected: dict[str, list[str]] = {}  # by action
        self.better: dict[str, list[str]] = {}  # by action: what a client of the proxy may observe instead
        self._seen: dict[tuple[str, str], list[str]] = defaultdict(list)  # by path and action
        self._process = subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        for line in self._process.stdout:
            path, name, text = json.loads(line)
            self._seen[path, name].append(text)

    def close(self) -> None:
        self._process.kill()
        self._reader.join()
        self._process.communicate()

    def _send(self, **command: object) -> None:
        for path, endpoint in self.endpoints.items():
            print(json.dumps({"path": path, "endpoint": endpoint, **command}), file=self._process.stdin, flush=True)

    def start(self, name: str, action: str, first: str, **options: object) -> None:
        """Start an action, and expect its first observation. The options are fields of `command` in go_client.go."""
        assert name not in self.expected
        self.expected[name] = [first]
        self._send(name=name, action=action, **{key.replace("_", ""): value for key, value in options.items()})

    def resume(self, name: str, *observations: str) -> None:
        self.expect(name, *observations)
        self._send(name=name, action="resume")

    def expect(self, name: str, *observations: str) -> None:
        self.expected[name] += observations

    def seen(self, path: str, name: str) -> list[str]:
        return self._seen[path, name]

    def check(self, when: str) -> None:
        """Wait until every action so far has observed exactly what is expected, on every path."""

        def differences() -> str:
            return "".join(
                f"\n{name}, {path}: saw {self._seen[path, name]}, expected {expected}"
                for name, expected in self.expected.items()
                for path in self.endpoints
                if self._seen[path, name] not in (expected, self.better.get(name) if path == "proxy" else None)
            )

        until(lambda: not differences(), 40, lambda: f"{when}:{differences()}")
