"""Keys that `etcdctl migrate` converted from v2 are sound data, for a start and for the offline check alike."""

import pytest

from quorate.errors import CorruptError
from quorate.mvcc.record import encode_key_value
from quorate.mvcc.revision import revision_key
from quorate.ops.offline.records import RecordCheck
from quorate.storage.schema import FINISHED_COMPACT_REV, KEY, META
from tests.unit.mvcc.fakes import Member

# Each record is a key, its create revision, its mod revision and its version. `b` was updated through the v2 API.
CONVERTED = [(b"a", 4, 4, 1), (b"b", 5, 9, 1), (b"c", 20, 20, 1)]
LATER = [(b"d", 21, 21, 1), (b"b", 5, 22, 2), (b"e", 23, 23, 1)]


def accepted(records, compacted=1):
    """Return whether a member starts on the records, and whether `etcdutl verify` accepts them."""
    content, check = Member().backend.copy(), RecordCheck(compacted)
    if compacted > 1:
        content.put(META, FINISHED_COMPACT_REV, revision_key(compacted, 0))
    for key, create, mod, version in records:
        pair = revision_key(mod, 0), encode_key_value(key, create, mod, version, b"v", 0)
        content.put(KEY, *pair)
        check.add([pair[0]], [pair[1]])
    try:
        assert Member(content=content).store.current_rev == records[-1][2]
    except CorruptError:
        return False, not check.problems
    return True, not check.problems


@pytest.mark.parametrize("compacted", [1, 4, 7, 20, 21])
def test_converted_keys_are_accepted_wherever_they_are_compacted(compacted):
    assert accepted(CONVERTED + LATER, compacted) == (True, True)


@pytest.mark.parametrize(
    "records",
    [
        [*CONVERTED, *LATER, (b"f", 25, 25, 1)],
        [*CONVERTED, *LATER[1:]],
        [*CONVERTED, *LATER, (b"f", 23, 24, 1)],
        [*CONVERTED, (b"a", 21, 21, 1)],
        [CONVERTED[0], CONVERTED[2], *LATER],
        [(b"v3", 2, 2, 1), (b"a", 4, 4, 1)],
    ],
    ids=["later gap", "gap before an update", "later create", "key twice", "lost key is updated", "begins at 2"],
)
def test_other_gaps_and_contradictions_are_still_corruption(records):
    assert accepted(records) == (False, False)


def test_keys_that_were_converted_beside_v3_keys_are_accepted_after_a_compaction():
    assert accepted([(b"v3", 2, 3, 2), *CONVERTED, *LATER], compacted=20) == (True, True)
