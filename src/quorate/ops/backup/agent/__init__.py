"""The backup agent: a client that writes a cluster's snapshots and changes to an archive.

Reading order: `settings`, `feed` (the watch on all keys), `continuity` (whether a cluster continues a history),
`admission` (which history it may write to), `directory` (when to create one), `anchor` (whether the store is still the
same), `writer` (uploading), `start` (a new writer), `observer` (polling leases, users and compaction), `snapshots` and
`snapshot_limit`, `maintenance` (the test restore and retention, in a child process) and `listing_lag`, `survey`
(findings in the archive), `upkeep` (when to run these), `pacing` and `paced_scratch` (how fast), `rivals` (a copy in
the same history), `standby` and `separate` (which agent uploads), `agent` (the main loop).
"""
