"""Applying committed Raft entries to the state machine.

Reading order: `proposals` (requests that wait for their entry; each is a `pending`), `admission`, `window` and
`overdue` (which of them enter the log next), `applier` (applies each entry once, in order),
`state_machine` (keys, leases, alarms), `membership` (members and versions), `auth` (users and roles). `shadow` follows
the entries that the database already contains. `old_membership` and `v2_entries` handle what etcd up to 3.5 has left.
"""
