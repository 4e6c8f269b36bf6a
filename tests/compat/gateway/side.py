"""Sends HTTP requests to one server, and compares the responses with those recorded from etcd 3.7.4.

Every test runs against Quorate, and against upstream etcd 3.7.4 if it is installed. `make gateway-answers` records the
responses again. Only values that must differ are normalized: IDs (by order of appearance), terms, Raft indexes, sizes,
hashes and tokens. Everything else is compared byte for byte, including the order of keys.
"""

from __future__ import annotations

import hashlib
import http.client
import json
import os
import re
import socket
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from tests.support.oracle import Member

KINDS = ["quorate", pytest.param("3.7", marks=pytest.mark.oracle)]
RECORD = Path(__file__).with_name("answers.json")
ANSWERS: dict[str, dict[str, Any]] = json.loads(RECORD.read_text())
"""By test and name."""

FRAMING = {"date", "content-length", "transfer-encoding", "connection"}
LATE = "stream terminated by RST_STREAM with error code: CANCEL"
"""What real etcd says instead of "context deadline exceeded" now and then."""
CORS = {
    ("Access-Control-Allow-Headers", "accept, content-type, authorization"),
    ("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE"),
    ("Access-Control-Allow-Origin", "*"),
}
SPACED = re.compile(r'(?<=[]}"\de]), (?=["{\[\d])')
VARIES = [
    (re.compile(r'"(raft_term|raftTerm)":"\d+"'), r'"\1":"TERM"'),
    (re.compile(r'"(raftIndex|raftAppliedIndex|dbSize|dbSizeInUse|remaining_bytes)":"\d+"'), r'"\1":"N"'),
    (re.compile(r'"token":"[A-Za-z]{16}\.\d+"'), '"token":"TOKEN"'),
    (re.compile(r'"hash":\d+'), '"hash":HASH'),
    (re.compile(r'"TTL":"5\d\d"'), '"TTL":"LESS THAN 600"'),
]
MEMBERS = re.compile(r'(?<="members":\[)[^\]]*\](?:[^\]]*\])*(?=\})')
LONG_NUMBER = re.compile(r"\b\d{15,20}\b")


@dataclass
class Answer:
    """What one server answered."""

    status: int
    headers: dict[str, str]
    body: bytes


@dataclass
class Side:
    """One server, what it told us, and the ids seen so far."""

    member: Member
    memory: dict[str, Any] = field(default_factory=dict)
    ids: dict[str, str] = field(default_factory=dict)

    def ask(self, method: str, path: str, body: bytes, headers: dict[str, str], timeout: float = 20) -> Answer:
        """Send one request and read the whole answer."""
        connection = http.client.HTTPConnection("127.0.0.1", self.member.client_port, timeout=timeout)
        try:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            return Answer(answer.status, dict(answer.getheaders()), answer.read())
        finally:
            connection.close()

    def seen(self, answer: Answer) -> list[Any]:
        """Return an answer made comparable; the usual CORS headers are counted only."""
        headers = {name.title(): value for name, value in answer.headers.items() if name.lower() not in FRAMING}
        cors = CORS & headers.items()
        headers = dict(sorted(headers.items() - cors))
        text = self.normal(answer.body.decode("utf-8", "backslashreplace"))
        if len(text) > 2000:
            text = f"{len(text)} characters, {hashlib.sha256(text.encode()).hexdigest()}"
        return [answer.status, len(cors), headers, text]

    def normal(self, text: str) -> str:
        """Replace what may differ between two servers with the same history, and what a build of Go's draws by lot."""
        if self.member.kind != "quorate":
            text = SPACED.sub(",", text).replace("proto:\u00a0", "proto: ").replace(LATE, "context deadline exceeded")
        text = MEMBERS.sub(_sort_members, text)
        for pattern, replacement in VARIES:
            text = pattern.sub(replacement, text)
        text = LONG_NUMBER.sub(lambda match: self.ids.setdefault(match[0], f"ID{len(self.ids)}"), text)
        return text.replace(str(self.member.peer_port), "PEER").replace(str(self.member.client_port), "CLIENT")

    def keep(self, name: str, answer: Answer) -> None:
        """Remember a JSON answer for later requests."""
        self.memory[name] = json.loads(answer.body)

    def open(self, path: str) -> Conversation:
        """Begin a request whose body is sent in pieces while the answer is read."""
        return Conversation(self, path)


def expect(side: Side, test: str, answers: dict[str, Any]) -> None:
    """Compare what was seen with the record of that test, or record it."""
    if os.environ.get("QUORATE_RECORD") and side.member.kind != "quorate":
        ANSWERS[test] = answers
        RECORD.write_text(_lines({test: _lines(ANSWERS[test], json.dumps) for test in sorted(ANSWERS)}, str) + "\n")
    known = ANSWERS[test]
    assert list(answers) == list(known)
    others = [f"{name}: {answers[name]}\n  not {known[name]}" for name in answers if answers[name] != known[name]]
    assert not others, "\n".join(others)


def _lines(members: dict[str, Any], shown: Callable[[Any], str]) -> str:
    return "{\n" + ",\n".join(f"{json.dumps(name)}: {shown(value)}" for name, value in members.items()) + "\n}"


def _sort_members(match: re.Match[str]) -> str:
    """Order members by their URLs instead of their ids, which are drawn."""
    members = re.findall(r"\{[^{}]*\}", match[0])
    return ",".join(sorted(members, key=lambda member: str(re.findall(r'"peerURLs":\[[^\]]*', member)))) + "]"


class Conversation:
    """A chunked POST whose answer is read line by line."""

    def __init__(self, side: Side, path: str) -> None:
        self.side = side
        self.socket = socket.create_connection(("127.0.0.1", side.member.client_port), 20)
        head = f"POST {path} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
        self.socket.sendall(head.encode())
        self.answer: http.client.HTTPResponse | None = None

    def send(self, data: bytes) -> None:
        """Send a piece of the body."""
        self.socket.sendall(b"%x\r\n%s\r\n" % (len(data), data))

    def end(self) -> None:
        """End the body."""
        self.socket.sendall(b"0\r\n\r\n")

    def line(self) -> str:
        """Read the next line of the answer, made comparable."""
        if self.answer is None:
            self.answer = http.client.HTTPResponse(self.socket)
            self.answer.begin()
        return self.side.normal(self.answer.readline().decode())

    def close(self) -> None:
        """Hang up."""
        if self.answer is not None:
            self.answer.close()
        self.socket.close()
