"""The multi-version key space.

Reading order: `revision` and `record` (the two encodings), `key_index` over `sorted_keys` (which revisions a key
has), `pins` (what of the history is still read), `reader` (reads) with `value_cache`, `store` (transactions), `loading`
(its start), `walk` (long reads), `select` (what a range request asks beyond the store), `compaction`, `hash`, `usage`
(what takes the space), `watch` (watchers). `key_leases` is the interface to the lessor.
"""
