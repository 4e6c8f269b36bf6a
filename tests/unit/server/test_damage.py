"""Only an error's type says whether the member may be replaced."""

import errno

import pytest

from quorate.errors import CorruptError, LocalDamageError, LostEntriesError, is_fatal, storage_error
from quorate.server.boot.damage import is_damage

DB = "/d/member/snap/db"


class NewError(CorruptError):
    """An error whose author did not consider replacements."""


def test_local_damage_stops_the_member_and_allows_a_replacement() -> None:
    error = LocalDamageError(DB, 4096, "bad page")
    assert is_fatal(error)
    assert is_damage(error)


@pytest.mark.parametrize(
    "error",
    [
        CorruptError(DB, 4096, "bad page"),
        NewError(DB, 4096, "bad page"),
        LostEntriesError(DB, -1, "entries are missing"),
        storage_error(OSError(errno.EIO, "Input/output error", DB)),
        AssertionError(DB),
    ],
    ids=lambda error: type(error).__name__,
)
def test_no_other_error_allows_a_replacement(error: Exception) -> None:
    assert not is_damage(error)
