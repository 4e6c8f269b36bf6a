"""Some buckets list or serve a new object only after seconds. Such an object must not count as lost."""

from collections.abc import Collection
from typing import Final

from quorate.ops.backup.agent.settings import LAG_S
from quorate.ops.backup.errors import StoreError
from quorate.ops.backup.store import Store

LAG_MAX_S: Final = 2 * LAG_S


def unlisted(store: Store, names: Collection[str]) -> list[str]:
    """Return the names that the listings lack. This takes one short listing for each folder."""
    listed: set[str] = set()
    for folder, first in dict(name.rsplit("/", 1) for name in sorted(names, reverse=True)).items():
        listed.update(each.name for each in store.entries(folder, first[:-1]))
    return [name for name in names if name not in listed]


def wait_until_served(store: Store, name: str) -> None:
    """Give a bucket up to LAG_S to serve an object that was just written. Raises StoreError."""
    until_s = store.host.monotonic() + LAG_S
    while store.page_size and not store.exists(name) and store.host.monotonic() < until_s:
        store.host.sleep(1)


def wait_until_listed(store: Store, names: Collection[str]) -> None:
    """Wait for those of some objects that exist. Raises StoreError."""
    until_s = store.host.monotonic() + LAG_MAX_S
    late = list(filter(store.exists, unlisted(store, names)))
    while late and store.host.monotonic() < until_s:
        store.host.sleep(1)
        late = unlisted(store, late)
    if name := next(filter(store.exists, late), None):
        raise StoreError(f"{store.url} has not listed {name} within {LAG_MAX_S} s, so a restore would not find it")
