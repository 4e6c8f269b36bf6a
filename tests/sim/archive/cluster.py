"""A cluster with three keys, which remembers all of its states and their true times."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace

from quorate.mvcc.record import encode_key_value
from quorate.mvcc.revision import revision_key
from quorate.ops.backup.agent.lineage import Position, witness_of
from quorate.ops.backup.database import write_snapshot
from quorate.proto import rpc_pb2 as pb
from quorate.storage import schema
from quorate.storage.bolt.page import Pages

_LAYOUT = SimpleNamespace(pages=Pages("model", memoryview(bytes(2048)), 1024, 2))


class Cluster:
    """Also stands for the agent's `Access`, client and observer."""

    def __init__(self, cluster_id, history_id, now_us, revision=1, state=None):
        self.cluster_id = cluster_id
        self.history_id = history_id
        self.revision = self.compacted = revision
        self.index = 5
        self.states = {revision: state or {}}  # for each key, its revision and its record
        self.times_us = {revision: now_us}
        self.events = {}
        self.member_dir = ""
        self.channel = self

    def write(self, rng, now_us):
        revision, key = self.revision + 1, rng.choice([b"a", b"b", b"c"])
        record = encode_key_value(key, revision, revision, 1, rng.randbytes(6), 0)
        response = pb.WatchResponse()
        response.events.add().kv.ParseFromString(record)
        self.events[revision] = response.SerializeToString()
        self.states[revision] = {**self.states[self.revision], key: (revision, record)}
        self.times_us[revision] = now_us
        self.revision, self.index = revision, self.index + 1

    def records(self, revision):
        return [record for _, record in sorted(self.states[revision].values())]

    def save(self, file):
        """Write a snapshot file that is compacted at the current revision."""
        keys = [revision_key(revision, 0) for revision, _ in sorted(self.states[self.revision].values())]
        meta = [schema.FINISHED_COMPACT_REV], [revision_key(self.revision, 0)]
        write_snapshot(file, _LAYOUT, [(schema.KEY, [(keys, self.records(self.revision))]), (schema.META, [meta])])

    async def position_of(self):
        return Position(self.cluster_id, self.revision, 2, self.index, self.history_id)

    async def is_compacted(self, revision):
        return self.compacted > revision

    async def read_witness(self, history, revision):
        return witness_of(history, self.events[revision]) if revision > self.compacted else ""

    def client(self):
        return nullcontext(self)

    async def hash_kv(self, **_):
        return SimpleNamespace(hash=None, compact_revision=0)

    async def _ignore(self, *args, **kwargs):
        return ""

    status = link = range = check_auth = _ignore

    def resync(self):
        pass
