"""The backup agent: a client that writes a cluster's snapshots and changes to an archive.

Reading order: `settings`, `feed` (the watch on all keys), `continuity` (whether a cluster continues a history),
`admission` (which history it may write to), `writer` (uploading), `observer` (polling leases, users and compaction),
`snapshots`, `maintenance` (the test restore and retention, in a child process), `survey` (findings in the archive),
`upkeep` (when to run those three), `standby` (which member's agent uploads), `agent` (the main loop).
"""
