"""Tests of the check that decides whether a key-value record in the database is corrupt."""

from quorate.mvcc.record import encode_key_value
from quorate.mvcc.revision import revision_key
from quorate.ops.offline.records import RecordCheck


def problems(compacted: int, records: dict[int, bytes]) -> list[str]:
    check = RecordCheck(compacted)
    check.add([revision_key(main, 0) for main in records], list(records.values()))
    check.finish()
    return check.problems


def test_empty_record_from_bump_revision_is_valid_only_if_compacted() -> None:
    put = encode_key_value(b"a", 12, 12, 1, b"", 0)
    assert problems(10, {10: b"", 11: encode_key_value(b"b", 11, 11, 1, b"", 0), 12: put}) == []
    assert problems(12, {10: b"", 12: put}) == []
    assert problems(9, {10: b""}) == ["revision 10/0: the record is empty"]
