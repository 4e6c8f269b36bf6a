"""Tests that the bitmap of superseded (overwritten or deleted) revisions matches a simple reference model."""

from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.mvcc.superseded import BLOCK_REVISIONS, Superseded

MAINS = st.builds(
    lambda block, offset: block * BLOCK_REVISIONS + offset, st.sampled_from([1, 2, 3, 1 << 52]), st.integers(-9, 9)
)


@settings(derandomize=True, deadline=None)
@given(st.lists(MAINS, max_size=40), MAINS, st.randoms(use_true_random=False))
def test_bitmap_tracks_added_and_removed_revisions(added, other, rng):
    bitmap = Superseded()
    for main in added:
        bitmap.add(main)
    assert bitmap.may_contain(other) == (other in added)
    left = rng.sample(added, len(added))
    while left:
        assert len(bitmap) == len(left)
        assert all(map(bitmap.may_contain, left))
        bitmap.remove(left.pop())
    assert not any(map(bitmap.may_contain, added))
