"""The sizes at which a member takes another code path: the sizes of caches, batches, chunks and steps.

Contract: a threshold changes how the work is done, but never its result. Every value from 1 on is valid, whatever the
other thresholds are. Values that clients can notice, because a request is refused or waits, are in `limits`.

A real member always uses the defaults. The simulator gives each process its own small values, so that a short run takes
the paths that otherwise need megabytes of data. It draws every attribute of `Thresholds`, and recognizes a size in
bytes by the end of its name. The values are global, because containers such as `KeySet` are too numerous to carry
settings.
"""

from quorate._typing import Final
from quorate.sched.limits import KIB, MIB, WATCH_RESPONSE_BYTES


class Thresholds:
    """One value for each threshold."""

    # Long: it is a table.
    def __init__(self) -> None:
        # Authentication
        self.jwt_cache_tokens = 1024
        self.lease_check_keys = 100  # a lease with at least this many keys caches its permission checks
        self.lease_checks = 16  # cached checks of one lease
        self.lease_check_added_keys = 1_000  # a lease drops its cached checks after this many new keys

        # Leases
        self.lease_load_step = 1_000  # leases
        self.lease_settle_step = 500  # leases whose times a new leader sets
        self.lease_scan_step = 2_000  # leases examined in the expiry or checkpoint queue
        self.lease_expired_per_scan = 500
        self.lease_revokes_in_flight = 16
        self.lease_spread_leases = 1_000  # a new leader with this many leases spreads their expiries,
        self.lease_expiries_per_second = 750  # at this rate (etcd: 3/4 of leaseRevokeRate)
        self.lease_stale_slots = 1_000  # removed slots that may stay in a queue's heap before it is rebuilt
        self.lease_sort_keys = 2_000  # sorted per step of a revocation
        self.key_set_split_keys = 1 << 14  # a lease's keys are split into shards at this number

        # The key index
        self.index_chunk_keys = 1024  # the most keys in one chunk of a sorted set
        self.index_walk_keys = 1024  # fetched at once by a read at an older revision
        self.index_free_keys = 10_000  # of a replaced index are freed per step
        self.load_step_records = 1_000  # at startup
        self.load_run_keys = 1 << 14  # sorted or merged per step of loading
        self.load_sample_keys = 256  # one in so many is a possible cut of the merge
        self.count_log_blocks = 128  # of recent creates and deletes
        self.count_log_block_keys = 1024
        self.count_log_block_bytes = MIB
        self.count_log_bytes = 32 * MIB

        # Writes
        self.copied_value_bytes = 480  # a longer value of a put is passed as a view; its copy would need malloc

        # Reads and responses
        self.cached_range_keys = 1_000  # a longer range adds nothing to the value cache
        self.cached_record_bytes = KIB  # a larger record takes longer to send than to find, so ranges do not cache it
        self.range_rows = 1_000  # read per step in a transaction; up to this limit a sort keeps only the best rows
        self.range_first_rows = 100  # read in a first step that must be short
        self.range_prefetch_records = 1_000
        self.range_faulting_records = 16  # read per step if prefetched pages are evicted before they are used
        self.range_kept_bytes = 32 * MIB  # of a long range are buffered; the rest is measured, then read again
        self.list_step_elements = 1_000  # of a lease's keys, or of all leases
        self.list_step_bytes = 256 * KIB  # unless a single element is larger
        self.whole_response_bytes = MIB  # a larger response to a write is sent in parts instead of being joined
        self.response_join_bytes = MIB  # of a response are joined per step
        self.response_copy_bytes = 16 * KIB  # smaller parts are joined before they are sent; larger ones are not copied
        self.response_free_parts = 16  # per step: a few megabytes, each of which takes about 0.1 ms to free
        self.prechecked_request_bytes = 64 * KIB  # the elements of a larger request are counted before it is parsed

        # Watches
        self.watch_batch_bytes = WATCH_RESPONSE_BYTES
        self.watch_batch_revisions = 1_000  # and up to this many (etcd: watchBatchMaxRevs)
        self.watch_cache_bytes = 8 * MIB  # recent batches, which lagging watchers of the same range share
        self.watch_fetch_rows = 50  # at once, or fewer if steps are small
        self.watch_prefetch_records = 250
        self.watch_evict_bytes = 16 * MIB  # of a large batch; its mapped pages would otherwise double its memory
        self.watch_prefix_length = 64  # longer prefixes are searched as ranges

        # Consensus
        self.admission_bytes = 256 * KIB  # the smallest window of unapplied proposals, and the size of its reserve
        self.proposed_entries = 2_000  # per batch
        self.proposed_bytes = 8 * MIB  # per batch, unless a single entry is larger
        self.raft_message_bytes = 512 * KIB
        self.raft_inflight_messages = 512
        # Less than a peer stream buffers. Dropped messages are sent again, and would otherwise saturate a slow link.
        self.raft_inflight_bytes = 32 * MIB
        self.committed_bytes = 16 * MIB  # per Ready: applying it may wait for a slow disk, and delays the next ones
        self.unapplied_entries = 1_000  # committed entries at which proposing pauses
        self.unsaved_bytes = 16 * MIB  # applied but not in the database yet; more is slow to commit on a slow disk
        self.leader_requests = 100  # waiting requests that a new leader gets per iteration
        self.snapshot_piece_bytes = 512 * KIB  # sent to a follower at once
        self.snapshot_write_bytes = MIB  # of a received snapshot are written at once

        # The WAL and other files
        self.wal_read_bytes = MIB
        self.wal_copy_bytes = MIB
        self.wal_join_bytes = KIB  # up to this average size, joining parts is cheaper than passing each to the kernel
        self.wal_small_write_bytes = 16 * KIB  # for larger writes, zeros ahead cost more than the metadata
        self.wal_zeros_bytes = 128 * KIB
        # Heavy writes would otherwise leave gigabytes of WAL between two purges, all of which a restart reads.
        self.wal_purge_bytes = 128 * MIB
        self.erase_step_bytes = 4 * MIB  # of a removed file are freed at once

        # Reading the database
        self.db_part_bytes = MIB  # of values are read per step of a scan
        self.db_cursor_bytes = 32 * KIB  # copied at once; a copy for each leaf spent a tenth of a compaction in malloc
        self.db_abridged_bytes = 4 * KIB  # a shorter value is copied as fast as it is cut
        self.db_branch_cache_bytes = 16 * MIB  # the branch pages of about 400,000 leaves
        self.db_prefetch_bytes = 4 * MIB  # at once for one reader; many readers must fit in a small page cache
        self.db_long_value_bytes = 32 * KIB  # a get of a shorter value does not ask whether it is cached
        self.db_hash_pages = 64  # leaf pages hashed per step
        self.db_paced_pairs = 250  # per step of work that pauses for clients
        self.db_verify_evict_bytes = 64 * MIB  # are verified until their mapped pages stop counting as resident
        self.db_search_pages = 64  # per step of the search for free pages, when each may have to be read from the disk

        # Writing the database
        self.db_commit_step_changes = 4096
        self.db_commit_step_pages = 4  # read or written between yields, each of which passes through every tree level
        self.db_append_changes = 4096  # more changes to one leaf are appended in steps
        self.db_linear_search_changes = 16
        self.db_joined_entry_bytes = 512  # a page with smaller entries is joined: each part of a write has a fixed cost
        # Adjacent pages in one write. Linux caches a write in folios of up to its size, and may map a whole folio when
        # one byte is read. After writes of 4 MiB, a read made 2 MiB resident; after writes of this size 64 KiB.
        self.db_write_bytes = 128 * KIB
        self.db_free_changes = 10_000  # of a committed batch are freed per step
        self.db_release_runs = 50_000  # of pages become free per commit, about
        self.db_stretch_pages = 4096  # share one bound on the length of their free runs
        self.defrag_step_bytes = 512 * KIB
        self.defrag_passes = 10  # the last one holds commits
        self.copy_leaf_bytes = 64 * KIB  # a copy of the database buffers this much before it cuts leaf pages,
        self.copy_branch_entries = 1024  # and this many before it cuts branch pages


class _Active:
    def __init__(self) -> None:
        self.thresholds = Thresholds()


_ACTIVE: Final = _Active()


def thresholds() -> Thresholds:
    """Return the thresholds of the running process."""
    return _ACTIVE.thresholds


def use_thresholds(values: Thresholds) -> Thresholds:
    """Switch to the thresholds of another simulated process, and return the previous ones."""
    previous, _ACTIVE.thresholds = _ACTIVE.thresholds, values
    return previous
