"""Driving Raft: proposals, the durable log, snapshots and linearizable reads."""
