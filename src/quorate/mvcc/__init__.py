"""The multi-version key-value store (MVCC).

Reading order:
- Encodings: `revision`, `record`.
- The index: `key_index`, with `key_map`, `sorted_keys`, `key_count_log`, `superseded` and `untracked`.
  `loading` builds it, and accepts the gaps in `converted` keys.
- The store: `reader` (reads) with `value_cache` and `prefetcher`, `store` (transactions), `key_leases` (the interface
  to the lessor).
- Range requests: `pins` (revisions that readers still need), `index_cursor` (long reads), `select` (filters, sorting).
- Maintenance: `compaction`, `hash` (HashKV), `prefix_usage` (space used per prefix), `history_scan` (for autopilot).
- Watches: the package `watch`.
"""
