"""A bug in the audit recorder fails no write, and leaves a gap line instead of missing or wrong records."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from quorate.base.units import SECOND
from quorate.client import ops
from quorate.proto import rpc_pb2 as pb
from quorate.server.audit.lines import Clock
from quorate.server.audit.recorder import Recorder
from quorate.server.shared import entry as kinds
from quorate.server.shared.config import ServerConfig
from tests.unit.audit.harness import Audited, Call, DirectSink


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        *[(Recorder, each) for each in ("begin", "put", "progress", "applied", "flush")],
        (Clock, "stamp"),
        (DirectSink, "write"),
    ],
)
def test_every_write_is_recorded_or_in_a_gap(tmp_path: Path, owner: type, name: str) -> None:
    node = Audited(tmp_path / "audit.log", config=ServerConfig(write_part_keys=3))
    node.loop.bugs = []
    node.ask(kinds.PUT, pb.PutRequest(key=b"before"), Call("host:2"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, Mock(side_effect=ZeroDivisionError))
        assert isinstance(node.ask(kinds.PUT, pb.PutRequest(key=b"k"), Call("host:3")), bytes)
        txn = pb.TxnRequest(success=[ops.put(f"k{number}", "") for number in range(10)])
        assert isinstance(node.ask(kinds.TXN, txn, Call("host:4")), bytes)
        node.loop.advance(SECOND)
    node.ask(kinds.PUT, pb.PutRequest(key=b"after"), Call("host:5"))

    assert {part for part, _ in node.loop.bugs} == {"audit"}
    recorded = node.table("revision", "client")
    assert all(client == f"host:{revision}" for revision, client in recorded)
    assert recorded[-1] == (5, "host:5")
    gaps = [range(each["first_revision"], each["revision"] + 1) for each in node.lines() if each.get("event") == "gap"]
    for revision, count in {2: 1, 3: 1, 4: 10}.items():
        assert recorded.count((revision, f"host:{revision}")) == count or any(revision in gap for gap in gaps)
