"""Mutations of the code that takes over the data of older versions of etcd."""

from typing import Final

from tests.mutation.fault import Edit, Fault, Suite

_MEMBERSHIP = "tests/unit/server/test_old_membership.py -k "

OLD_DATA: Final = (
    Fault(
        "old-membership-trusted",
        "A member starts with the membership that etcd 3.5 has left in its database.",
        Suite(_MEMBERSHIP + "gets_the_membership"),
        (Edit("server/apply/shadow.py", "not meta(schema.STORAGE_VERSION) and", "False and"),),
    ),
    Fault(
        "old-membership-of-the-leader",
        "A member takes the membership from the database of an etcd 3.5 leader.",
        Suite(_MEMBERSHIP + "from_the_leader"),
        (
            Edit(
                "server/consensus/snapshots.py", "        correct_membership(self._cluster,", "        (self._cluster,"
            ),
        ),
    ),
    Fault(
        "member-deleted-beyond-the-wal",
        "A member is deleted from the database, although an entry that the WAL lacks may have added it.",
        Suite(_MEMBERSHIP + "ahead_of_the_leaders"),
        (Edit("server/apply/old_membership.py", "known[-1].index >= index and ", ""),),
    ),
    Fault(
        "padded-learner-deleted",
        "A learner is deleted from the database, because padding has replaced the entry that added it.",
        Suite(_MEMBERSHIP + "missing_from_the_wal"),
        (Edit("server/apply/old_membership.py", "if has_padding(known):", "if False:"),),
    ),
    Fault(
        "unloaded-attributes",
        "Under a memory limit, a member's attributes are not taken from the entries that stay in the WAL.",
        Suite(_MEMBERSHIP + "memory_limit"),
        (Edit("server/apply/shadow.py", "self.follow(loaded(entry))", "self.follow(entry)"),),
    ),
)
