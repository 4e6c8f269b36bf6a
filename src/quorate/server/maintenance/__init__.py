"""Periodic work, in three independent modules: `auto_compaction`, `corruption` and `revision_times`."""
