"""Mutations that make members reach different states from the same log."""

from typing import Final

from tests.mutation.fault import Edit, Fault, Seeds, Suite

AGREEMENT: Final = (
    Fault(
        "check-cached-under-newer-revision",
        "A lagging member caches its check of a lease's keys under the auth revision of the caller's token.",
        Seeds(101, "--auth on --faults partition,one-way,pause,slow-disk", last=200),
        (Edit("server/kv/permissions.py", "KeyCheck(self._auth.revision,", "KeyCheck(info.revision,"),),
    ),
    Fault(
        "permissions-sorted-stably",
        "Permissions of a role that start at the same key are in another order than in etcd.",
        Suite("tests/compat/mixed/test_walk.py"),
        (
            Edit(
                "auth/store.py",
                "go_sorted([*role.keyPermission, perm], _has_lower_key)",
                "sorted([*role.keyPermission, perm], key=lambda one: one.key)",
            ),
        ),
    ),
    Fault(
        "replaced-keys-count-as-kept",
        "HashKV differs from etcd's after a transaction has deleted all keys and put them again.",
        Suite("tests/compat/storage/test_mvcc.py -k deletes_all_keys"),
        (Edit("mvcc/key_index.py", "isinstance(entry, int) or not entry.deleted_by(rev, sub_of(found[0]))", "True"),),
    ),
)
