"""Applying committed Raft entries to the state machine."""
