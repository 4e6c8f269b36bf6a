"""The thresholds of the checks. The checks apply them, the runbooks quote them, and `quorate top` colors by them."""

# Consensus
PEER_GRACE_S = 15  # time that a member gets after its start to connect to its peers
RECENT_LEADER_CHANGES = 2  # while doctor runs
LEADER_CHANGES_PER_MEMBER = 2  # the most that a rolling restart causes
LEADER_CHANGES_PER_HOUR = 3
LAG_ENTRIES = 5000

# Versions
OLDEST_MAINTAINED = (3, 5)
DATA_LOSS_RELEASES = ("3.5.0", "3.5.1", "3.5.2")
REQUIRED_RELEASES = ((3, 5, 32), (3, 6, 11))  # by etcd's guides for the upgrades to 3.6 and to 3.7

# Space
QUOTA_WARNING, QUOTA_ERROR = 0.8, 0.95
# A volume is low below this share of its size, kept within these bounds. The WAL grows by 64 MB at a time. The alert
# rules in deploy/prometheus have the same values.
VOLUME_SHARE, VOLUME_MIN_BYTES, VOLUME_MAX_BYTES = 0.1, 256_000_000, 5_000_000_000
VOLUME_ERROR_BYTES = 128_000_000
MIN_GROWTH_SAMPLE_S = 600  # a shorter observation does not support a forecast
FORECAST_FACTOR = 24  # a forecast reaches at most this many times the observed period into the future
FORECAST_DAYS = 7
MIN_DEFRAG_BYTES = 100_000_000  # a smaller database is not worth defragmenting
HISTORY_REVISIONS = 10_000_000
LEASES = 10_000
HOT_WRITES_S = 100
BACKUP_DAYS = 7

# Continuous backup. The alert rules in deploy/prometheus have the same values.
UPLOAD_AGE_S = 300  # an agent uploads every second; the rest allows for a takeover and for clock skew
FIRST_SNAPSHOT_S = 900
VERIFICATION_AGE_S = 6 * 3600
RECENT_GAP_S = 24 * 3600

# Performance
MIN_OBSERVATIONS = 100  # fewer samples do not give a meaningful p99
SYNC_S, COMMIT_S, PEER_S = 0.1, 0.25, 0.25
SLOW_APPLY_SHARE = 0.01
PENDING_PROPOSALS = 1000
# The alert rules in deploy/prometheus have the same two values. Below TURN_CPU_S, much of an iteration is fixed cost,
# which larger batches would share.
CPU_SHARE, TURN_CPU_S = 0.8, 0.001
DESCRIPTOR_SHARE = 0.8
RECENT_REFUSAL_S = 15 * 60  # as in the alert etcdClientConnectionsRefused
RECENT_LIMIT_ACTION_S = 3600
PENDING_EVENTS = 100_000
CLOCK_S = 2.0

# Clients
STALLED_S = 5
LISTS, LIST_BYTES = 10, 30_000_000  # of one range within a minute
UPSTREAM_LISTS, UPSTREAM_LIST_BYTES = 3, 10_000_000  # within a few seconds; one list cannot exceed the database
LIST_RESPONSE_BYTES = 64 << 10  # a range with a smaller response is not a list

# Certificates. The time left must be below both the days and the share of the certificate's lifetime, so that a
# short-lived certificate that is renewed automatically is not reported all the time. The alerts have these values too.
CERTIFICATE_DAYS, CERTIFICATE_SHARE = 30, 0.1
URGENT_DAYS, URGENT_SHARE = 7, 0.05
RECENT_AUDIT_DROP_S = 15 * 60  # as in the alert etcdAuditLogFailing
