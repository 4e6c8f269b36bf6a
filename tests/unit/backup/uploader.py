"""Builds small archives object by object, and reads them."""

import hashlib
import io
import json
import re
from compression import zstd
from dataclasses import replace
from types import SimpleNamespace

from quorate.mvcc.record import encode_key_value, key_value_fields
from quorate.mvcc.revision import revision_key
from quorate.ops.backup import database
from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import load_histories
from quorate.ops.backup.frames import EVENTS, HEADER, Frame
from quorate.ops.backup.journal import HEADS, record_name, write_record
from quorate.ops.backup.objects import SECOND_US, segment_name, snapshot_name
from quorate.ops.backup.records import Head, Horizon, RaftMark, head_name, horizon_name
from quorate.ops.backup.replay import state_at
from quorate.ops.backup.target import Target, locate
from quorate.ops.backup.verify import verify
from quorate.proto import rpc_pb2 as pb
from quorate.storage import schema
from quorate.storage.bolt.page import Pages
from tests.support.archive_state import key_values

HISTORY = "0001-00000000000000aa"
START_US = 1_800_000_000 * SECOND_US
LAYOUT = SimpleNamespace(pages=Pages("test", memoryview(bytes(2048)), 1024, 2))
# A cluster is the values that it writes, from revision 2 on.
OLD, NEW, ROLLED_BACK = "o" * 20, "n" * 20, "o" * 3 + "n" * 17


class Uploader:
    """Writes one revision per second, to whichever store it is given."""

    def __init__(self, store, writer, cluster, start_s, tip=None, term=2, **fields):
        self.store, self.cluster, self.term = store, cluster, term
        self.now_us = START_US + start_s * SECOND_US
        tip = tip or Head(begun_us=self.now_us, window_start_us=self.now_us)
        self.head = replace(tip, writer=writer * 12, steady_us=self.now_us, clock_us=self.now_us)
        self.head.begun_us = fields.get("begun_us", tip.begun_us)
        write_record(store, horizon_name(HISTORY), Horizon())
        write_record(store, head_name(HISTORY, self.head.writer), self.head)
        self.head = replace(self.head, **{"revision": tip.revision or 1, **fields})

    def snapshot(self):
        head, file, revisions = self.head, io.BytesIO(), range(2, self.head.revision + 1)
        batch = [revision_key(each, 0) for each in revisions], list(map(self._record, revisions))
        database.write_snapshot(file, LAYOUT, [(schema.KEY, [batch])])
        content, tail = self._pack(file.getvalue())
        head.snapshot = snapshot_name(HISTORY, head.revision, self.now_us, "age", tail)
        self._upload(head.snapshot, content)
        return self

    def until(self, last, step=1):
        head = self.head
        for revision in range(head.revision + step, last + 1, step):
            events = b"".join(map(self.event, range(head.revision + 1, revision + 1)))
            header = {"format": 2, "previous": head.segment, "snapshot": head.snapshot, "unobserved_us": []}
            payloads = {HEADER: json.dumps(header).encode(), EVENTS: events}
            frames = [Frame(kind, self.now_us, revision, payload) for kind, payload in payloads.items()]
            content, tail = self._pack(b"".join(each.prefix() + each.payload for each in frames))
            head.segment = segment_name(HISTORY, (head.revision + 1, revision), (self.now_us, self.now_us), tail)
            head.revision, head.change_hash = revision, self.cluster[revision - 2]
            self._upload(head.segment, content)
        return self

    def mount(self, store):
        self.store = store
        write_record(store, head_name(HISTORY, self.head.writer), self.head)
        return self

    def event(self, revision):
        response = pb.WatchResponse()
        response.events.add().kv.ParseFromString(self._record(revision))
        return response.SerializeToString()

    def _record(self, revision):
        return encode_key_value(b"%d" % revision, revision, revision, 1, self.cluster[revision - 2].encode(), 0)

    def _pack(self, plain):
        content = zstd.compress(plain)
        return content, f"{self.head.writer}-{hashlib.sha256(content).hexdigest()[:16]}"

    def _upload(self, name, content):
        head = self.head
        self.store.add(name, content)
        head.time_us = head.clock_us = head.steady_us = head.seen_us = self.now_us
        head.raft = RaftMark(self.term, head.revision, head.revision)
        write_record(self.store, record_name(HISTORY, HEADS, self.now_us, head.writer), head)
        self.now_us += SECOND_US


def restored(store, revision=0, **target):
    archive = Archive(store)
    with state_at(archive, locate(archive, load_histories(store), Target(revision, **target))) as state:
        return b"".join(key_value_fields(each)[4] for each in key_values(state)).decode()


def problems(store):
    return [problem for verdict in verify(Archive(store)) for problem in verdict.problems]


def delete(store, pattern):
    store.delete([name for name in store.objects if re.search(pattern, name)])
