"""Independent jobs: `auto_compaction`, `corruption`, `defragment`, `lost_files` and `revision_times`."""
