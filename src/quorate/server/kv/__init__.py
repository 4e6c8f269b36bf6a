"""Execution of ranges, writes and transactions, with permission and quota checks.

Reading order: `key_read` and `key_write` (the fast paths for one key, which every plain get and put takes), `ranges` (a
range in one step), `range_scan` (a range in chunks), `writes`, `txn` with `deleted_keys`, `quota`, `permissions` (what
each request needs), `authorizer` (the same checks for calls without a Raft entry).
"""
