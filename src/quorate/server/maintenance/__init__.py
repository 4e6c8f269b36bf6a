"""Independent jobs.

They are `auto_compaction`, `corruption`, `daily_verification`, `defragment`, `lost_files` and `revision_times`.
"""
