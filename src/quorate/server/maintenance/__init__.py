"""Periodic work: automatic compaction, corruption checks and revision times."""
