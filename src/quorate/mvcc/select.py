"""The parts of a RangeRequest that the store does not handle: revision filters, sorting, the limit, and keys_only.

Source: etcd's server/etcdserver/txn/txn.go (executeRange). This works on encoded KeyValues. `server.kv.ranges` calls
`fetch_limit` to learn how many records to fetch, and `select` to build the response from them.

The rules, including etcd's quirks:
- The store gets a limit only if there is no sort order and no filter. It is one more than requested, to detect `more`.
- Order NONE with a target other than KEY sorts ascending, but only the records within that limit.
- The store returns keys in ascending order, so that order needs no sorting and also gets the limit. (etcd fetches
  everything, with the same result.)
- `more` means that the limit dropped records that passed the filters. The count ignores the filters.
- Records that compare equal stay in key order, whether ascending or descending. etcd leaves this unspecified.

A caller that reads a long range in parts passes each part to `filter`, or to `sort` and finally to `merge`. If a
request wants a few records sorted by a revision or the version, `Best` finds them from the index alone.
"""

from bisect import insort
from collections.abc import Iterator
from heapq import merge
from typing import Final

from quorate.mvcc.record import key_value_fields, without_value

NONE: Final = 0
ASCEND: Final = 1
DESCEND: Final = 2

KEY: Final = 0
VERSION: Final = 1
CREATE: Final = 2
MOD: Final = 3
VALUE: Final = 4

Row = tuple[bytes | int, bytes]  # what to sort by, and the record

_ANY: Final = (1 << 62) - 1
_FIELD_OF: Final = {KEY: 0, CREATE: 1, MOD: 2, VERSION: 3, VALUE: 4}


class Selection:
    """The request fields that select and order records. `sort_order` and `sort_target` must be valid enum numbers."""

    def __init__(
        self,
        limit: int,
        sort_order: int,
        sort_target: int,
        keys_only: bool,
        min_mod: int,
        max_mod: int,
        min_create: int,
        max_create: int,
    ) -> None:
        self.limit = limit
        self.keys_only = keys_only
        self.min_mod = min_mod
        self.max_mod = max_mod
        self.min_create = min_create
        self.max_create = max_create
        self.filters = min_mod != 0 or max_mod != 0 or min_create != 0 or max_create != 0
        self.target = sort_target
        if sort_target != KEY and sort_order == NONE:
            self.order = ASCEND
            self.fetches_all = self.filters
        elif sort_target == KEY and sort_order == ASCEND:
            self.order = NONE
            self.fetches_all = self.filters
        else:
            self.order = sort_order
            self.fetches_all = self.filters or sort_order != NONE

    def fetch_limit(self) -> int:
        """Return the limit for `Store.range`, 0 for all."""
        return 0 if self.fetches_all or self.limit <= 0 else self.limit + 1

    def select(self, kvs: list[bytes]) -> tuple[list[bytes], bool]:
        """Return the records of the response, and whether there are more. Raises ValueError for a malformed record."""
        if self.target == KEY and self.order == DESCEND and not self.filters:
            kvs = kvs[::-1]
        elif self.order != NONE:
            kvs = [row[1] for row in self.sort([], kvs)]
        elif self.filters:
            kvs = self.filter(kvs)
        more = 0 < self.limit < len(kvs)
        if more:
            kvs = kvs[: self.limit]
        if self.keys_only:
            kvs = [without_value(record) for record in kvs]
        return kvs, more

    def filter(self, kvs: list[bytes]) -> list[bytes]:
        """Return the records that pass the filters."""
        if not self.filters:
            return kvs
        passing: list[bytes] = []
        for record in kvs:
            fields = key_value_fields(record)
            if self.passes(fields[1], fields[2]):
                passing.append(record)
        return passing

    def sort(self, rows: list[Row], kvs: list[bytes]) -> list[Row]:
        """Add the records that pass the filters to `rows`, which are sorted and precede them by key; sort again."""
        field = _FIELD_OF[self.target]
        for record in kvs:
            fields = key_value_fields(record)
            if not self.filters or self.passes(fields[1], fields[2]):
                rows.append((fields[field], record))
        # Python's sort keeps the order of equal elements, with `reverse` too.
        rows.sort(key=_sort_key, reverse=self.order == DESCEND)
        return rows

    def merge(self, runs: list[list[Row]]) -> Iterator[Row]:
        """Yield the rows of several sorted runs in order; of equal ones those of the earlier run first."""
        return merge(*runs, key=_sort_key, reverse=self.order == DESCEND)

    def by_index(self) -> bool:
        """Return whether the key index has all the fields needed for filtering and sorting."""
        return self.order != NONE and self.fetches_all and self.target in (VERSION, CREATE, MOD)

    def passes(self, create: int, mod: int) -> bool:
        """Return whether a record with these revisions passes the filters."""
        if self.max_mod != 0 and mod > self.max_mod:
            return False
        if self.min_mod != 0 and mod < self.min_mod:
            return False
        if self.max_create != 0 and create > self.max_create:
            return False
        return self.min_create == 0 or create >= self.min_create


class Best:
    """Finds the top `limit` keys of a selection that satisfies `by_index`. Keys must be offered in key order."""

    def __init__(self, selection: Selection) -> None:
        self.passed = 0  # how many have passed the filters
        self._selection = selection
        self._rows: list[tuple[int, bytes]] = []  # sorted pairs of sort value (negated for descending order) and key
        self._bound = _ANY  # a sort value must be less than this to enter

    def offer(self, key: bytes, create: int, mod: int, version: int) -> None:
        """Take a key if it is one of the best so far."""
        selection = self._selection
        if selection.filters and not selection.passes(create, mod):
            return
        self.passed += 1
        target = selection.target
        counts = create if target == CREATE else mod if target == MOD else version
        if selection.order == DESCEND:
            counts = -counts
        if counts >= self._bound:
            return
        rows = self._rows
        insort(rows, (counts, key))
        if len(rows) > selection.limit:
            rows.pop()
        if len(rows) == selection.limit:
            self._bound = rows[-1][0]

    def keys(self) -> list[bytes]:
        """Return the best keys, in the selection's order."""
        return [key for _, key in self._rows]


def _sort_key(row: Row) -> bytes | int:
    return row[0]
