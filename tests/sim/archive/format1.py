"""Writes the first days of an archive in format 1, which has no steady time and overwrites its one head."""

import hashlib
import io
import json
from compression import zstd

from quorate.ops.backup.agent.continuity import change_hash_of
from quorate.ops.backup.frames import EVENTS, HEADER, Frame
from quorate.ops.backup.objects import history_name, segment_name, snapshot_name
from tests.sim.archive.ledger import DAY, HOUR, Ledger

WRITER = "0123456789ab"


def write_archive(world):
    cluster, store, begun_us = world.cluster, world.store, world.now_us
    history = history_name(1, cluster.cluster_id)
    ledger = world.ledgers[history] = Ledger(history, cluster)
    segment, snapshot = "", _snapshot(world, history, "first")
    for _ in range(world.rng.randint(1, 6)):
        world.now_us += world.rng.randrange(6 * HOUR, 2 * DAY)
        world.write()
        now_us, revision = world.now_us, cluster.revision
        header = json.dumps({"format": 1, "previous": segment, "snapshot": snapshot, "unobserved_us": []}).encode()
        frames = [Frame(HEADER, now_us, revision, header), Frame(EVENTS, now_us, revision, cluster.events[revision])]
        content, tail = _pack(b"".join(each.prefix() + each.payload for each in frames))
        segment = segment_name(history, (revision, revision), (now_us, now_us), tail)
        store.add(segment, content)
        snapshot = _snapshot(world, history, "age")
    head = {"writer": WRITER, "time_us": world.now_us, "revision": revision, "segment": segment, "snapshot": snapshot}
    head |= {"witness": change_hash_of(history, cluster.events[revision]), "raft": [2, cluster.index, revision]}
    head |= {"window_start_us": begun_us, "keep": str(world.terms)}
    store.add(f"{history}/writers/{WRITER}.json", _record(head))
    store.add(f"{history}/retention.json", _record({"base": "", "kept": []}))
    ledger.watched.append([begun_us, world.now_us])


def _snapshot(world, history, reason):
    world.now_us += 1000
    world.cluster.save(file := io.BytesIO())
    content, tail = _pack(file.getvalue())
    name = snapshot_name(history, world.cluster.revision, world.now_us, reason, tail)
    world.store.add(name, content)
    return name


def _pack(plain):
    content = zstd.compress(plain)
    return content, f"{WRITER}-{hashlib.sha256(content).hexdigest()[:16]}"


def _record(data):
    digest = hashlib.sha256(json.dumps([1, data]).encode()).hexdigest()
    return json.dumps({"format": 1, "sha256": digest, "data": data}).encode() + b"\n"
