"""Recognizes the records that `etcdctl migrate` of etcd 3.4 and older has converted from v2 keys.

That command stores each key with version 1, and with its v2 indexes as its create and mod revisions. So the revisions
have gaps, and a key's create revision may be earlier than its only record. Nothing else marks such a database. But
etcd's own records use the first v2 indexes, so its first revision is above 2, where other uncompacted databases begin.

The converted records are taken to be all records up to the first one that the command cannot have written. Lost records
are not noticed before that one. If the database had v3 keys before the conversion, its gaps look exactly like lost
pages, so it is accepted only once it has been compacted.

Source: etcd 3.4's etcdctl/ctlv3/command/migrate_command.go.
"""


def may_be_converted(main: int, sub: int, create: int, version: int, lease: int) -> bool:
    """Return whether a key's first record looks like a converted one."""
    return version == 1 and sub == 0 and lease == 0 and 2 < create <= main
