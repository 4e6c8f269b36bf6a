"""Compare the permission check for key ranges with a brute-force model that lists every key."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.auth.ranges import RangeSet, valid_grant

# All keys of up to two letters from a small alphabet, plus keys that sort directly after each of them.
LETTERS = (b"\0", b"a", b"b", b"\xff")
SHORT = [*LETTERS, *(x + y for x in LETTERS for y in LETTERS)]
KEYS = sorted({*SHORT, *(key + b"\0" for key in SHORT), *(key + b"m" for key in SHORT)})
ENDS = [b"", b"\0", *SHORT]

grants = st.lists(st.tuples(st.sampled_from([b"", *SHORT]), st.sampled_from(ENDS)), max_size=8)


def inside(key: bytes, start: bytes, end: bytes) -> bool:
    if not end:
        return key == start
    return key >= start and (end == b"\0" or key < end)


def model(granted: list[tuple[bytes, bytes]], start: bytes, end: bytes) -> bool:
    """Return whether grants cover every requested key. An open-ended range also needs an open-ended grant."""
    useful = [(a, b) for a, b in granted if a]
    asked = [key for key in KEYS if inside(key, start, end)] or [start]
    if not all(any(inside(key, a, b) for a, b in useful) for key in asked):
        return False
    return end != b"\0" or any(b == b"\0" for _, b in useful)


@given(grants, st.sampled_from(SHORT), st.sampled_from(ENDS))
def test_range_permission_check_matches_brute_force_model(
    granted: list[tuple[bytes, bytes]], start: bytes, end: bytes
) -> None:
    covered = RangeSet(granted).covers(start, end)
    # This range is empty. etcd may deny it even if its start key is granted, so only check that access is not allowed
    # wrongly.
    if end and end != b"\0" and end <= start:
        assert not covered or model(granted, start, end)
    else:
        assert covered == model(granted, start, end)


@given(grants, st.lists(st.sampled_from(SHORT)))
def test_find_denied_agrees_with_checking_each_key(granted: list[tuple[bytes, bytes]], keys: list[bytes]) -> None:
    covered = RangeSet(granted)
    denied = [key for key in keys if not covered.covers(key, b"")]
    assert covered.find_denied(keys) in (denied or [b""])


@pytest.mark.parametrize(
    ("granted", "start", "end", "covered"),
    [
        ([(b"a", b"c"), (b"c", b"e")], b"a", b"e", True),
        ([(b"a", b"c"), (b"c\0", b"e")], b"a", b"e", False),
        ([(b"a", b"c"), (b"c", b""), (b"c\0", b"e")], b"a", b"e", True),
        ([(b"a", b"z")], b"a", b"\0", False),
        ([(b"a", b"\0")], b"b", b"\0", True),
        ([(b"a", b"\0")], b"b", b"c", True),
        ([(b"b", b"\0")], b"a", b"c", False),
        ([(b"k", b"")], b"k", b"", True),
        ([(b"k", b"")], b"k", b"k\0", True),
        ([(b"k", b"")], b"k", b"l", False),
        ([(b"k", b"")], b"k", b"\0", False),
        ([(b"", b"\0")], b"k", b"", False),
        ([(b"z", b"a")], b"b", b"", False),
        ([], b"k", b"", False),
    ],
)
def test_adjacent_open_ended_and_single_key_grants_cover_expected_ranges(
    granted: list[tuple[bytes, bytes]], start: bytes, end: bytes, covered: bool
) -> None:
    assert RangeSet(granted).covers(start, end) is covered


def test_grant_needs_a_key_and_a_non_empty_range() -> None:
    assert all(valid_grant(*grant) for grant in [(b"a", b""), (b"a", b"b"), (b"a", b"\0"), (b"\0", b"\0")])
    assert not any(valid_grant(*grant) for grant in [(b"", b""), (b"", b"\0"), (b"", b"b"), (b"b", b"b"), (b"b", b"a")])


@pytest.mark.parametrize(
    ("granted", "start", "end", "covered"),
    [
        ([(b"a", b"c"), (b"e", b"g")], b"f", b"A", False),
        ([(b"a", b"c"), (b"e", b"g")], b"f", b"a", False),
        ([(b"a", b"c"), (b"e", b"g")], b"f", b"b", True),
        ([(b"a", b"c"), (b"e", b"g")], b"b", b"A", True),
        (
            [
                (b"\x00\x00", b""),
                (b"b", b"b\xff"),
                (b"ef", b""),
                (b"c", b""),
                (b"d", b"\xff"),
                (b"ac", b""),
                (b"a\x00", b""),
                (b"af", b"\xff\xff"),
                (b"\xff", b"\x00"),
                (b"a", b"fb"),
                (b"fc", b""),
                (b"dc", b""),
                (b"\xffc", b"\x00"),
            ],
            b"cd",
            b"a",
            False,
        ),
        (
            [
                (b"a", b"b"),
                (b"da", b""),
                (b"\x00\xff", b""),
                (b"f", b"\xff"),
                (b"\xff\x00", b""),
                (b"e\xff", b""),
                (b"a\xff", b"c"),
                (b"be", b""),
                (b"e\xff", b"\x00"),
                (b"e", b""),
                (b"\x00f", b"d"),
                (b"d", b"f"),
            ],
            b"\xff",
            b"bc",
            False,
        ),
        (
            [
                (b"\xff", b""),
                (b"b", b"d"),
                (b"fd", b"ff"),
                (b"c", b""),
                (b"ab", b"\x00"),
                (b"ec", b""),
                (b"e", b""),
                (b"c", b""),
                (b"cf", b"ee"),
                (b"b", b"e"),
                (b"ea", b""),
                (b"\x00", b"\x00d"),
            ],
            b"d",
            b"\x00a",
            False,
        ),
        (
            [
                (b"dd", b"\xffb"),
                (b"\xffc", b""),
                (b"\x00", b"\x00"),
                (b"c", b""),
                (b"dd", b""),
                (b"a", b""),
                (b"b", b""),
                (b"a", b"\xfff"),
                (b"a", b"cc"),
                (b"da", b""),
                (b"a", b""),
                (b"d", b"de"),
                (b"fb", b"\x00"),
            ],
            b"f\x00",
            b"e",
            True,
        ),
        (
            [
                (b"ae", b""),
                (b"ba", b""),
                (b"fc", b""),
                (b"d\x00", b"e"),
                (b"a", b"\xff\xff"),
                (b"d", b"\xffb"),
                (b"b", b""),
                (b"\xff\xff", b""),
                (b"\x00", b"c"),
                (b"ef", b""),
                (b"\x00", b"\xff"),
                (b"\x00", b"af"),
                (b"\x00", b"b"),
            ],
            b"d\xff",
            b"d",
            True,
        ),
        (
            [
                (b"a", b"\xffb"),
                (b"ad", b"a\xff"),
                (b"f", b""),
                (b"cc", b""),
                (b"\x00", b""),
                (b"d", b"dc"),
                (b"d\x00", b""),
                (b"\x00", b"bb"),
                (b"af", b"b"),
                (b"e\x00", b"\xff"),
                (b"d", b""),
                (b"d", b"d\x00"),
                (b"b", b"e"),
            ],
            b"fc",
            b"da",
            True,
        ),
    ],
)
def test_permission_for_inverted_range_matches_etcd(
    granted: list[tuple[bytes, bytes]], start: bytes, end: bytes, covered: bool
) -> None:
    # The expected results come from upstream etcd's interval tree. Quorate must give the same results, because they
    # decide whether a member applies a transaction.
    assert RangeSet(granted).covers(start, end) is covered
