"""Random KV, Lease, Watch and Maintenance requests get the same responses from upstream etcd and Quorate.

The default run is short. `make differential` runs this module with a high QUORATE_DIFFERENTIAL_EXAMPLES.
"""

import os
from collections.abc import Iterator
from contextlib import closing

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from quorate.base.fsync import drop_cache
from quorate.proto import rpc_pb2 as pb
from tests.compat.differential.runner import KV, MAINTENANCE, Runner
from tests.compat.differential.steps import Step, steps
from tests.support.oracle import running

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

EXAMPLES = int(os.environ.get("QUORATE_DIFFERENTIAL_EXAMPLES", "25"))
LONGEST = 60 if EXAMPLES < 50 else 250


@pytest.fixture(scope="module")
def runner() -> Iterator[Runner]:
    with running("upstream") as upstream, running("quorate") as quorate:
        run = Runner(upstream, quorate)
        yield run
        run.close()
        print(f"\n{run.operations} operations compared")


def compare_current_hashes(runner: Runner) -> None:
    """After a compaction at 0, upstream returns its hash for revision 0, so ask upstream for a new revision instead."""
    revision = 0
    if 0 in runner.state.compacted:
        runner.call(KV + "Put", pb.PutRequest(key=b"start"))
        revision = runner.state.revision
    runner.call(MAINTENANCE + "HashKV", pb.HashKVRequest(revision=revision), pb.HashKVRequest())


@pytest.mark.tier("release")
@given(st.lists(steps, min_size=LONGEST // 2, max_size=LONGEST))
@settings(
    max_examples=EXAMPLES,
    deadline=None,
    database=None,
    suppress_health_check=list(HealthCheck),
    phases=[Phase.generate],  # Do not shrink failing examples, because the servers keep their state between examples.
)
def test_random_requests_get_same_responses_as_from_upstream(runner: Runner, sequence: list[Step]) -> None:
    runner.reset()
    for step in sequence:
        step.run(runner)
    runner.settle()
    runner.call(KV + "Range", pb.RangeRequest(key=b"\0", range_end=b"\0"))
    compare_current_hashes(runner)


def test_current_hashes_are_equal_after_a_compaction_at_revision_0() -> None:
    with running("upstream") as upstream, running("quorate") as quorate, closing(Runner(upstream, quorate)) as runner:
        runner.reset()
        runner.call(KV + "Compact", pb.CompactionRequest(physical=True))
        assert runner.state.compacted == {0}
        compare_current_hashes(runner)


@pytest.mark.skipif(not hasattr(os, "posix_fadvise"), reason="needs Linux")
def test_watcher_gets_same_previous_values_if_they_are_not_in_the_page_cache(runner: Runner) -> None:
    runner.reset()
    runner.watch(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k", range_end=b"l", prev_kv=True)))
    for number in range(30):
        runner.call(KV + "Put", pb.PutRequest(key=b"k%d" % number, value=b"x" * 3000))
    runner.settle()
    runner.call(MAINTENANCE + "Defragment", pb.DefragmentRequest())  # moves the values into a new, synced file
    with open(f"{runner.quorate.member.data_dir}/member/snap/db", "rb") as database:
        drop_cache(database.fileno())
    runner.call(KV + "DeleteRange", pb.DeleteRangeRequest(key=b"k", range_end=b"l"))
    runner.settle()
    assert sum(bool(event.prev_kv.value) for each in runner.watches[1].responses for event in each.events) == 30
