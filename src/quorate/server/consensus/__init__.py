"""Driving Raft: proposals, the WAL, linearizable reads and snapshots.

Reading order: `raft_loop` (the main loop), `durable_log` (WAL writes and fsyncs), `proposer` (admission of writes),
`read_index`, `snapshots` with `received_snapshot`, `leader_requests` (forwarding to the leader), `transfer` (leadership
transfer) with `held_proposals`, `failover`, `contact` (calls that require a leader), `periods` (when the member was in
fsync, for `quorate slow`), `apply_window` (bounds unapplied entries), `delayed_writes` (wait for a defragmentation).
"""
