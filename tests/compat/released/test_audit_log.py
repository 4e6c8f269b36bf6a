"""Version 1 of the audit log: recorded files stay readable, and the same requests still give the same fields.

`data/audit-1.jsonl` is what `scenario` wrote when the format was released. Never record it again.
"""

import json
import shutil
from pathlib import Path

from quorate.base.units import SECOND
from quorate.client import ops
from quorate.errors import AUTH_FAILED
from quorate.proto import rpc_pb2 as pb
from quorate.proto.audit_pb2 import AuditSearchRequest
from quorate.runtime.audit.files import AuditFiles
from quorate.runtime.audit.search import newest, search
from quorate.server.shared import entry as kinds
from tests.support.node import Node
from tests.unit.audit.harness import Audited, Call

RECORDED = Path(__file__).with_name("data") / "audit-1.jsonl"


def scenario(path: Path) -> None:
    """Write an audit log that contains every field and every type of event."""
    old = Audited(path)
    old.ask(kinds.PUT, pb.PutRequest(key=b"/a", value=b"value"))
    old.audit.stop()
    old.files.close()
    node = Audited(path)
    node.ask(kinds.LEASE_GRANT, pb.LeaseGrantRequest(ID=7, TTL=2))
    node.ask(kinds.PUT, pb.PutRequest(key=b"/a", lease=7), Call("[::1]:5", "app"))
    node.ask(kinds.TXN, pb.TxnRequest(success=[ops.put('/é\n"', ""), ops.put(b"\xff\x01", "")]))
    node.ask(kinds.DELETE_RANGE, pb.DeleteRangeRequest(key=b"\xff", range_end=b"\xff\xff"))
    node.loop.advance(5 * SECOND)
    node.ask(kinds.PUT, pb.PutRequest(key=b"k" * 1025, lease=7))
    node.ask(kinds.AUTH_ROLE_ADD, pb.AuthRoleAddRequest(name="app"))
    node.audit.failed_login(Call(), "eve", AUTH_FAILED)
    node.stop()
    node.audit.stop()
    node.files.close()
    unaudited = Node(node.disk).start()
    unaudited.put(b"/unseen", b"")
    unaudited.stop()
    last = Audited(path, node.disk)
    last.audit.stop()
    last.files.close()


def test_the_same_requests_give_the_recorded_fields(tmp_path: Path) -> None:
    scenario(tmp_path / "log")
    written, recorded = ([json.loads(line) for line in path.open()] for path in (tmp_path / "log", RECORDED))
    for new, old in zip(written, recorded, strict=True):
        assert old.keys() <= new.keys()
        stable = old.keys() - {"time", "term", "index", "reason"}
        assert {name: new[name] for name in stable} == {name: old[name] for name in stable}


def test_released_audit_log_is_searchable_and_its_last_revision_is_found(tmp_path: Path) -> None:
    files = AuditFiles(str(shutil.copy(RECORDED, tmp_path / "log")), 1 << 30)
    found = search(files, AuditSearchRequest(key=b"\0", range_end=b"\0"))
    assert [(each.history, each.revision, each.method, each.key[:5], each.outcome) for each in found.records] == [
        (0, 5, "Put", b"kkkkk", "failed"),
        (0, 5, "LeaseExpire", b"/a", "ok"),
        (0, 4, "DeleteRange", b"\xff", "ok"),
        (0, 3, "Txn", b"\xff\x01", "ok"),
        (0, 3, "Txn", '/é\n"'.encode(), "ok"),
        (0, 2, "Put", b"/a", "ok"),
        (1, 2, "Put", b"/a", "ok"),
    ]
    assert [(gap.first_revision, gap.last_revision) for gap in found.gaps] == [(6, 6)]
    last, _ = newest(files)
    assert last is not None
    assert last.revision == 6
