"""Which refused clusters make a restore ask."""

from dataclasses import replace

import pytest

from quorate.ops.backup.catalog import ArchiveHistory
from quorate.ops.backup.objects import history_name
from quorate.ops.backup.records import Head, RefusedCluster
from quorate.ops.backup.succession import newer_cluster
from tests.support.fakes.store import MemoryStore

OWN = RefusedCluster("7", "id", revision=5, address="here")
OTHER = replace(OWN, cluster_id="8", history_id="other")
CASES = {
    "rolled back, or displaced by a copy": (OWN, True),
    "the same, before its first write": (replace(OWN, revision=1), True),
    "the same, on upstream etcd": (replace(OWN, history_id=""), True),
    "displaced by a copy that still ran": (replace(OWN, is_concurrent=True), True),
    "restored from a file in its place": (replace(OTHER, is_from_file=True), True),
    "empty, on upstream etcd": (replace(OWN, history_id="", revision=1), False),
    "started empty": (replace(OWN, history_id="other"), False),
    "another cluster": (OTHER, False),
    "a copy elsewhere": (replace(OWN, address="there"), False),
    "a file restored elsewhere": (replace(OTHER, is_from_file=True, address="there"), False),
    "a file restored while the cluster ran": (replace(OTHER, is_from_file=True, is_concurrent=True), False),
    "a drill of recover": (replace(OWN, is_concurrent=True, revision=10**9), False),
}


@pytest.mark.parametrize(("refusal", "asks"), CASES.values(), ids=CASES)
def test_restore_asks_only_about_a_cluster_that_may_have_replaced_the_archived_one(refusal, asks):
    head = Head(revision=9, history_id="id", addresses=["here"])
    history = ArchiveHistory(MemoryStore(), history_name(1, 7), heads=[head], refusals=[refusal])
    assert bool(newer_cluster(history)) == asks
