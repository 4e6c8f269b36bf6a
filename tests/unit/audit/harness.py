"""A test member that runs without threads and writes its audit log to real files."""

import json
from pathlib import Path
from typing import Any

from google.protobuf.message import Message

from quorate.errors import RpcError
from quorate.interfaces import Disk, Log
from quorate.runtime.audit.files import AuditFiles
from quorate.runtime.audit.search import newest
from quorate.server.audit.recorder import Batch, Recorder, Sink
from quorate.server.audit.rules import parse_rules
from quorate.server.shared.config import ServerConfig
from quorate.wire.rpc import ServerCall
from tests.support.node import Node


class Call(ServerCall):
    def __init__(self, address: str = "192.0.2.7:4000", cert: str | None = None) -> None:
        self.ended = False
        self.address, self.cert = address, cert
        self.answer: bytes | RpcError | None = None

    def peer(self) -> str:
        return self.address

    def metadata(self, name: bytes) -> bytes | None:
        return None

    def common_name(self) -> str | None:
        return self.cert

    def complete(self, response: bytes) -> None:
        self.answer = response

    def fail(self, error: RpcError) -> None:
        self.answer = error


class DirectSink(Sink):
    def __init__(self, files: AuditFiles) -> None:
        self.files = files

    def write(self, batch: Batch) -> None:
        self.files.append(batch.data)

    def before_commit(self) -> None:
        pass


class Audited(Node):
    def __init__(
        self,
        path: Path,
        disk: Disk | None = None,
        config: ServerConfig | None = None,
        rules: str = "",
        log: Log | None = None,
    ) -> None:
        super().__init__(disk, config, log=log)
        self.path = path
        self.files = AuditFiles(str(path), 1 << 30)
        self.files.open()
        server = self.server
        sink = DirectSink(self.files)
        self.audit = Recorder(
            self.components, server.auth, server.access, server.applier.position, parse_rules(rules), sink
        )
        self.audit.start(*newest(self.files))
        server.applier.start_audit(self.audit)
        self.start()

    def ask(self, kind: int, request: Message, call: Call | None = None) -> bytes | RpcError | None:
        """Submit a request as a client."""
        client_call = call or Call()
        self.server.proposer.submit(kind, request, request.SerializeToString(), client_call)
        self.loop.run_until(lambda: client_call.answer is not None)
        return client_call.answer

    def lines(self) -> list[dict[str, Any]]:
        self.audit.flush()
        return [json.loads(line) for line in self.path.read_bytes().splitlines()]

    def table(self, *names: str) -> list[tuple[Any, ...]]:
        """Return a tuple of the named fields for each audit log line that records an operation."""
        return [tuple(line.get(name) for name in names) for line in self.lines() if "op" in line]
