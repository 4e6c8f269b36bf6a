# The cases of test_alerts.py: for each alert, when it fires and when it stays silent.
#
#   series       One sample per minute from Unix time 0, in promtool's notation: `5x3` is four samples of 5, and
#                `0+60x3` is 0 60 120 180. A single number is constant. The test adds the job, and instance="m1" if
#                there is no instance.
#   minutes      The length of the case (default: 30). An alert must fire at its end, or be silent throughout.
#   description  The description of the one alert that fires.
#   labels       That alert's labels, without job and severity (default: {instance: m1}).
#   job          Another job than the cluster's. The chart's rules must ignore it.

etcdMembersDown:
  fires:
    a member is down:
      series: {up: 0, 'up{instance="m2"}': 1}
      labels: {}
      description: 1 member(s) of etcd/ns/app-etcd do not respond to scrapes or to their peers.
    two members cannot reach the third:
      series:
        etcd_network_peer_sent_failures_total{To="c3"}: 0+600x30
        etcd_network_peer_sent_failures_total{To="c3",instance="m2"}: 0+600x30
      labels: {}
      description: 1 member(s) of etcd/ns/app-etcd do not respond to scrapes or to their peers.
  silent:
    a restart:
      series:
        up{instance="m3"}: 0x5 1x25
        etcd_network_peer_sent_failures_total{To="c3"}: 0+600x5 3000x25
    a backup agent is down:
      job: quorate-backup
      series: {up: 0}

etcdInsufficientMembers:
  fires:
    one of three is up:
      series: {up: 1, 'up{instance="m2"}': 0, 'up{instance="m3"}': 0}
      labels: {}
      description: Only 1 member(s) of etcd/ns/app-etcd are up. Writes and linearizable reads fail.
    two of four are up:
      series: {up: 1, 'up{instance="m2"}': 1, 'up{instance="m3"}': 0, 'up{instance="m4"}': 0}
      labels: {}
      description: Only 2 member(s) of etcd/ns/app-etcd are up. Writes and linearizable reads fail.
  silent:
    two of three are up:
      series: {up: 1, 'up{instance="m2"}': 1, 'up{instance="m3"}': 0}
    the only member restarts:
      series: {up: 1 0 0 1x27}

etcdMemberNotServing:
  fires:
    a member has diverged:
      series:
        quorate_server_state{state="serving"}: 1x9 0x20
        quorate_server_state{state="diverged"}: 0x9 1x20
        quorate_server_state{state="serving",instance="m2"}: 1
        quorate_server_state{state="diverged",instance="m2"}: 0
      labels: {instance: m1, state: diverged}
      description: m1 of etcd/ns/app-etcd does not serve. Its state is diverged.
  silent:
    a slow restart:
      series:
        quorate_server_state{state="starting"}: 1x2 0x27
        quorate_server_state{state="not_compared"}: 0x2 1x6 0x20
        quorate_server_state{state="serving"}: 0x9 1x20
    an upstream member has no state:
      series: {up: 1, etcd_server_has_leader: 1}

etcdDuplicateMember:
  fires:
    two twins serve:
      series: {quorate_server_twins: 1}
      description: 1 other process(es) have the cluster ID and member ID of m1.
  silent:
    the twin yields:
      series: {quorate_server_twins: 0x5 1 0x25}

etcdNoLeader:
  fires:
    a member is partitioned:
      series: {etcd_server_has_leader: 0, 'etcd_server_has_leader{instance="m2"}': 1}
      description: m1 of etcd/ns/app-etcd has had no leader for one minute.
  silent:
    an election:
      series: {etcd_server_has_leader: 1 0 1x28}

etcdHighNumberOfLeaderChanges:
  fires:
    an election every minute:
      series: {etcd_server_leader_changes_seen_total: 1+1x30}
      labels: {}
      description: etcd/ns/app-etcd had 15 leader changes in 15 minutes.
  silent:
    two members see the same three elections:
      series:
        etcd_server_leader_changes_seen_total: 1x15 2 3 4x12
        etcd_server_leader_changes_seen_total{instance="m2"}: 1x15 2 3 4x12

etcdHighNumberOfFailedGRPCRequests:
  fires:
    6% fail:
      series:
        grpc_server_handled_total{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="OK"}: 0+94x30
        grpc_server_handled_total{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="Unavailable"}: 0+6x30
      labels: {instance: m1, grpc_service: etcdserverpb.KV, grpc_method: Put}
      description: 6% of the Put calls to m1 fail.
  silent:
    4% fail, and many are denied:
      series:
        grpc_server_handled_total{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="PermissionDenied"}: 0+96x30
        grpc_server_handled_total{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="Unavailable"}: 0+4x30
    no calls:
      series:
        grpc_server_handled_total{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="Unavailable"}: 7

etcdGRPCRequestsSlow:
  fires:
    slow puts:
      series:
        grpc_server_handling_seconds_bucket{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",le="0.25"}: 0+99x30
        grpc_server_handling_seconds_bucket{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",le="+Inf"}: 0+100x30
      labels: {instance: m1, grpc_service: etcdserverpb.KV, grpc_method: Put}
      description: p99 latency of Put on m1 is 250ms.
  silent:
    fast puts:
      series:
        grpc_server_handling_seconds_bucket{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",le="0.1"}: 0+100x30
        grpc_server_handling_seconds_bucket{grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",le="+Inf"}: 0+100x30
    clients wait for a lock and for an election:
      series:
        grpc_server_handling_seconds_bucket{grpc_type="unary",grpc_service="v3lockpb.Lock",grpc_method="Lock",le="10"}: 0
        grpc_server_handling_seconds_bucket{grpc_type="unary",grpc_service="v3lockpb.Lock",grpc_method="Lock",le="+Inf"}: 0+1x30
        grpc_server_handling_seconds_bucket{grpc_type="unary",grpc_service="v3electionpb.Election",grpc_method="Campaign",le="10"}: 0
        grpc_server_handling_seconds_bucket{grpc_type="unary",grpc_service="v3electionpb.Election",grpc_method="Campaign",le="+Inf"}: 0+1x30

etcdMemberCommunicationSlow:
  fires:
    a slow link:
      series:
        etcd_network_peer_round_trip_time_seconds_bucket{To="c3",le="0.2048"}: 0+99x30
        etcd_network_peer_round_trip_time_seconds_bucket{To="c3",le="+Inf"}: 0+100x30
      labels: {instance: m1, To: c3}
      description: p99 round-trip time from m1 to c3 is 204.8ms.
  silent:
    one bucket faster:
      series:
        etcd_network_peer_round_trip_time_seconds_bucket{To="c3",le="0.1024"}: 0+100x30
        etcd_network_peer_round_trip_time_seconds_bucket{To="c3",le="+Inf"}: 0+100x30

etcdHighNumberOfFailedProposals:
  fires:
    six per second:
      series: {etcd_server_proposals_failed_total: 0+360x30}
      description: 6 proposals per second fail on m1.
  silent:
    four per second:
      series: {etcd_server_proposals_failed_total: 0+240x30}

etcdHighFsyncDurations:
  fires:
    a slow disk:
      series:
        etcd_disk_wal_fsync_duration_seconds_bucket{le="0.512"}: 0+99x30
        etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}: 0+100x30
      description: p99 WAL fsync latency on m1 is 512ms.
  silent:
    one in 200 is slow:
      series:
        etcd_disk_wal_fsync_duration_seconds_bucket{le="0.256"}: 0+199x30
        etcd_disk_wal_fsync_duration_seconds_bucket{le="8.192"}: 0+200x30
        etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"}: 0+200x30

etcdHighCommitDurations:
  fires:
    a slow disk:
      series:
        etcd_disk_backend_commit_duration_seconds_bucket{le="0.256"}: 0+99x30
        etcd_disk_backend_commit_duration_seconds_bucket{le="+Inf"}: 0+100x30
      description: p99 backend commit latency on m1 is 256ms.
  silent:
    one in 200 is slow:
      series:
        etcd_disk_backend_commit_duration_seconds_bucket{le="0.128"}: 0+199x30
        etcd_disk_backend_commit_duration_seconds_bucket{le="8.192"}: 0+200x30
        etcd_disk_backend_commit_duration_seconds_bucket{le="+Inf"}: 0+200x30

etcdDatabaseQuotaLowSpace:
  fires:
    96% of the quota:
      series: {etcd_mvcc_db_total_size_in_bytes: 960e6, etcd_server_quota_backend_bytes: 1e9}
      description: m1 uses 96% of its quota. At 100% the cluster rejects puts.
  silent:
    94% of the quota:
      series: {etcd_mvcc_db_total_size_in_bytes: 940e6, etcd_server_quota_backend_bytes: 1e9}
    the quota is disabled:
      series: {etcd_mvcc_db_total_size_in_bytes: 960e6, etcd_server_quota_backend_bytes: -1}

etcdExcessiveDatabaseGrowth:
  fires:
    full in three hours:
      series: {etcd_mvcc_db_total_size_in_bytes: 790e6+1e6x30, etcd_server_quota_backend_bytes: 1e9}
      description: At the growth rate of the last four hours, m1 will reach its quota.
  silent:
    full in five hours:
      series: {etcd_mvcc_db_total_size_in_bytes: 670e6+1e6x30, etcd_server_quota_backend_bytes: 1e9}
    the quota is disabled:
      series: {etcd_mvcc_db_total_size_in_bytes: 790e6+1e6x30, etcd_server_quota_backend_bytes: -1}

etcdPrefixGrowing:
  fires:
    two members report the prefix:
      series:
        quorate_prefix_growth_bytes{prefix="/leak/",state="growing"}: 1500000000
        quorate_prefix_growth_bytes{prefix="/leak/",state="growing",instance="m2"}: 1500000000
        quorate_prefix_growth_bytes_per_second{prefix="/leak/",client="127.0.0.1"}: 2000000
      minutes: 1
      labels: {prefix: /leak/}
      description: New keys under /leak/ will be refused if it keeps growing. It has 1.5GB. It grew by 2MB/s, mostly from 127.0.0.1.
    the prefix is hidden:
      series:
        quorate_prefix_growth_bytes{prefix="(hidden 1)",state="growing"}: 1500000000
        quorate_prefix_growth_bytes_per_second{prefix="(hidden 1)",client=""}: 2000000
      minutes: 1
      labels: {prefix: (hidden 1)}
      description: New keys under (hidden 1) will be refused if it keeps growing. It has 1.5GB. It grew by 2MB/s. Run `quorate doctor` to see the prefix.
  silent:
    the prefix is limited:
      series:
        quorate_prefix_growth_bytes{prefix="/leak/",state="limited"}: 1500000000

etcdPrefixLimited:
  fires:
    two members report the prefix:
      series:
        quorate_prefix_growth_bytes{prefix="/leak/",state="limited"}: 1500000000
        quorate_prefix_growth_bytes{prefix="/leak/",state="limited",instance="m2"}: 1500000000
        quorate_prefix_growth_bytes_per_second{prefix="/leak/",client="127.0.0.1"}: 2000000
        quorate_prefix_growth_bytes_per_second{prefix="/other/",client="127.0.0.1"}: 3000000
      minutes: 1
      labels: {prefix: /leak/}
      description: New keys under /leak/ are refused. It had reached 1.5GB. It grew by 2MB/s, mostly from 127.0.0.1.
    the prefix is hidden:
      series:
        quorate_prefix_growth_bytes{prefix="(hidden 1)",state="limited"}: 1500000000
        quorate_prefix_growth_bytes_per_second{prefix="(hidden 1)",client=""}: 2000000
      minutes: 1
      labels: {prefix: (hidden 1)}
      description: New keys under (hidden 1) are refused. It had reached 1.5GB. It grew by 2MB/s. Run `quorate doctor` to see the prefix.
  silent:
    the prefix is growing:
      series:
        quorate_prefix_growth_bytes{prefix="/leak/",state="growing"}: 1500000000

etcdDatabaseHighFragmentationRatio:
  fires:
    49% is in use:
      minutes: 100
      series: {etcd_mvcc_db_total_size_in_use_in_bytes: 490e6, etcd_mvcc_db_total_size_in_bytes: 1e9}
      description: Only 49% of the database file of m1 is in use.
    a large file is almost empty:
      minutes: 100
      series: {etcd_mvcc_db_total_size_in_use_in_bytes: 20e6, etcd_mvcc_db_total_size_in_bytes: 2e9}
      description: Only 1% of the database file of m1 is in use.
  silent:
    51% is in use:
      minutes: 100
      series: {etcd_mvcc_db_total_size_in_use_in_bytes: 510e6, etcd_mvcc_db_total_size_in_bytes: 1e9}
    there is little to gain:
      minutes: 100
      series: {etcd_mvcc_db_total_size_in_use_in_bytes: 20e6, etcd_mvcc_db_total_size_in_bytes: 120e6}
    autopilot waits an hour before it defragments again:
      minutes: 100
      series: {etcd_mvcc_db_total_size_in_use_in_bytes: 400e6, etcd_mvcc_db_total_size_in_bytes: 1e9x65 400e6x35}

etcdVolumeLowSpace:
  fires:
    9% is free:
      series: {'quorate_volume_free_bytes{volume="data"}': 900e6, 'quorate_volume_size_bytes{volume="data"}': 10e9}
      labels: {instance: m1, volume: data}
      description: The data volume of m1 has 900MB free.
    a quarter of a small volume is free:
      series: {'quorate_volume_free_bytes{volume="data"}': 250e6, 'quorate_volume_size_bytes{volume="data"}': 1e9}
      labels: {instance: m1, volume: data}
      description: The data volume of m1 has 250MB free.
  silent:
    11% is free:
      series: {'quorate_volume_free_bytes{volume="data"}': 1100e6, 'quorate_volume_size_bytes{volume="data"}': 10e9}
    6 GB of a large volume are free:
      series: {'quorate_volume_free_bytes{volume="data"}': 6e9, 'quorate_volume_size_bytes{volume="data"}': 2e12}

etcdVolumeAlmostFull:
  fires:
    127 MB are free:
      series: {'quorate_volume_free_bytes{volume="data"}': 127e6}
      labels: {instance: m1, volume: data}
      description: The data volume of m1 has 127MB free.
  silent:
    129 MB are free:
      series: {'quorate_volume_free_bytes{volume="data"}': 129e6}

etcdClientConnectionsRefused:
  fires:
    one refusal per minute:
      series: {quorate_client_connections_refused_total: 0+1x30}
      description: m1 has refused 15 connections in 15 minutes.
  silent:
    old refusals, and then a restart:
      series: {quorate_client_connections_refused_total: 9x15 0x15}

etcdApplyBacklog:
  fires:
    1001 entries behind:
      series: {etcd_server_proposals_committed_total: 1001+500x30, etcd_server_proposals_applied_total: 0+500x30}
      description: m1 is 1001 entries behind. Above 5000 it rejects writes.
  silent:
    1000 entries behind:
      series: {etcd_server_proposals_committed_total: 1000+500x30, etcd_server_proposals_applied_total: 0+500x30}

etcdEventLoopNearSaturation:
  fires:
    busy with long iterations:
      series: {quorate_loop_cpu_ratio: 0.85, quorate_loop_turn_cpu_seconds: 0.002}
      description: The event loop of m1 uses 85% of a core.
  silent:
    busy with short iterations:
      series: {quorate_loop_cpu_ratio: 0.85, quorate_loop_turn_cpu_seconds: 0.0005}
    time to spare:
      series: {quorate_loop_cpu_ratio: 0.75, quorate_loop_turn_cpu_seconds: 0.002}

etcdCPULimitNearlyReached:
  fires:
    85% of the limit:
      series: {quorate_cpu_limit_ratio: 0.85}
      description: m1 uses 85% of its CPU limit.
  silent:
    a short peak:
      series: {quorate_cpu_limit_ratio: 1x5 0.75x25}

etcdAlarmRaised:
  fires:
    two members report one alarm:
      series:
        etcd_debugging_server_alarms{server_id="c3",alarm_type="NOSPACE"}: 1
        etcd_debugging_server_alarms{server_id="c3",alarm_type="NOSPACE",instance="m2"}: 1
      labels: {alarm_type: NOSPACE}
      description: The NOSPACE alarm is active in etcd/ns/app-etcd, so writes are rejected.
  silent:
    the alarm is disarmed at once:
      series:
        etcd_debugging_server_alarms{server_id="c3",alarm_type="NOSPACE"}: 1 0x29

etcdAuditLogFailing:
  fires:
    the log cannot be written:
      series: {quorate_audit_failing: 1, quorate_audit_dropped_total: 0}
      description: The audit log of m1 is incomplete.
    records were dropped between two scrapes:
      series: {quorate_audit_failing: 0, quorate_audit_dropped_total: 0x20 3x10}
      description: The audit log of m1 is incomplete.
  silent:
    records were dropped long ago:
      series: {quorate_audit_failing: 0, quorate_audit_dropped_total: 3}

etcdInternalErrors:
  fires:
    one error:
      series:
        quorate_internal_errors_total{part="audit"}: 0x20 1x10
        quorate_internal_errors_total{part="request"}: 0
      labels: {instance: m1, part: audit}
      description: "m1 has had an internal error (part: audit)."
    an error before the first scrape:
      minutes: 10
      series: {'quorate_internal_errors_total{part="backup"}': 1, process_start_time_seconds: 0}
      labels: {instance: m1, part: backup}
      description: "m1 has had an internal error (part: backup)."
  silent:
    errors long ago:
      series: {'quorate_internal_errors_total{part="audit"}': 3, process_start_time_seconds: -3600}
    a start without errors:
      series: {'quorate_internal_errors_total{part="audit"}': 0, process_start_time_seconds: 0}

etcdCertificateExpiring:
  fires:
    29 days of five years remain:
      series:
        quorate_certificate_not_before_timestamp_seconds{certificate="server"}: -155e6
        quorate_certificate_not_after_timestamp_seconds{certificate="server"}: 2507400
        quorate_certificate_not_before_timestamp_seconds{certificate="client-ca"}: -155e6
        quorate_certificate_not_after_timestamp_seconds{certificate="client-ca"}: 155e6
      labels: {instance: m1, certificate: server}
      description: The time left for the server certificate of m1 is 29d 0h 0m 0s.
    two of 24 hours remain:
      series: &two_of_24_hours
        quorate_certificate_not_before_timestamp_seconds{certificate="server"}: -77400
        quorate_certificate_not_after_timestamp_seconds{certificate="server"}: 9000
      labels: {instance: m1, certificate: server}
      description: The time left for the server certificate of m1 is 2h 0m 0s.
  silent:
    31 days of five years remain:
      series:
        quorate_certificate_not_before_timestamp_seconds{certificate="server"}: -155e6
        quorate_certificate_not_after_timestamp_seconds{certificate="server"}: 2680200
    a certificate for 24 hours is renewed after 21:
      series:
        quorate_certificate_not_before_timestamp_seconds{certificate="server"}: -74700x14 900x15
        quorate_certificate_not_after_timestamp_seconds{certificate="server"}: 11700x14 87300x15

etcdCertificateAlmostExpired:
  fires:
    six days of ten years remain:
      series:
        quorate_certificate_not_before_timestamp_seconds{certificate="client-ca"}: -315e6
        quorate_certificate_not_after_timestamp_seconds{certificate="client-ca"}: 520200
      labels: {instance: m1, certificate: client-ca}
      description: The time left for the client-ca certificate of m1 is 6d 0h 0m 0s.
    one of 24 hours remains:
      series:
        quorate_certificate_not_before_timestamp_seconds{certificate="server"}: -81000
        quorate_certificate_not_after_timestamp_seconds{certificate="server"}: 5400
      labels: {instance: m1, certificate: server}
      description: The time left for the server certificate of m1 is 1h 0m 0s.
    it has expired:
      series:
        quorate_certificate_not_before_timestamp_seconds{certificate="server"}: -85800
        quorate_certificate_not_after_timestamp_seconds{certificate="server"}: 600
      labels: {instance: m1, certificate: server}
      description: The time left for the server certificate of m1 is -20m 0s.
  silent:
    eight days of ten years remain:
      series:
        quorate_certificate_not_before_timestamp_seconds{certificate="client-ca"}: -315e6
        quorate_certificate_not_after_timestamp_seconds{certificate="client-ca"}: 693000
    two of 24 hours remain:
      series: *two_of_24_hours

etcdBackupUploadStale:
  fires:
    the uploads stop:
      series: {quorate_backup_last_upload_timestamp_seconds: 0+60x15 900x15}
      labels: {}
      description: The age of the last upload of etcd/ns/app-etcd is 15m 0s.
    a separate agent dies:
      job: quorate-backup
      series: {quorate_backup_last_upload_timestamp_seconds: 0+60x15 stale}
      labels: {}
      description: The age of the last upload of quorate-backup is 15m 0s.
    the clock of the agent is ahead:
      series: {quorate_backup_last_upload_timestamp_seconds: 600+60x30}
      labels: {}
      description: The age of the last upload of etcd/ns/app-etcd is -10m 0s.
  silent:
    another member takes over:
      series:
        quorate_backup_last_upload_timestamp_seconds: 0+60x5 300x25
        quorate_backup_last_upload_timestamp_seconds{instance="m2"}: 0+60x5 300 420+60x23
    before the first upload:
      series: {quorate_backup_last_upload_timestamp_seconds: 0}

etcdBackupProblems:
  fires:
    one agent has two problems:
      series: {quorate_backup_problems: 2, 'quorate_backup_problems{instance="m2"}': 0}
      labels: {}
      description: "Problems with the backup of etcd/ns/app-etcd: 2."
  silent:
    a retry succeeds:
      series: {quorate_backup_problems: 1x10 0x20}

etcdBackupNotRunning:
  fires:
    nothing is uploaded:
      series: {quorate_backup_last_upload_timestamp_seconds: 0}
      labels: {}
      description: The backup agent of etcd/ns/app-etcd does not respond to scrapes, or reports no upload.
    a separate agent is down:
      job: quorate-backup
      series: {up: 0}
      labels: {}
      description: The backup agent of quorate-backup does not respond to scrapes, or reports no upload.
  silent:
    the first snapshot takes ten minutes:
      series: {quorate_backup_last_upload_timestamp_seconds: 0x9 600+60x20}
    a member without backups is down:
      series: {up: 0}

etcdBackupNoActiveAgent:
  fires:
    every agent is refused or on standby:
      series: {quorate_backup_active: 1x10 0x20, 'quorate_backup_active{instance="m2"}': 0}
      labels: {}
      description: All backup agents of etcd/ns/app-etcd are on standby, or cannot start.
    the agent of another cluster is uploading:
      series: {quorate_backup_active: 0, 'quorate_backup_active{job="other-etcd"}': 1}
      labels: {}
      description: All backup agents of etcd/ns/app-etcd are on standby, or cannot start.
  silent:
    another member takes over:
      series: {quorate_backup_active: 1x10 0x20, 'quorate_backup_active{instance="m2"}': 0x12 1x18}
    backups are off:
      series: {up: 1}

etcdBackupSeveralActiveAgents:
  fires:
    a machine has not mounted the archive:
      series: {quorate_backup_active: 1, 'quorate_backup_active{instance="m2"}': 1}
      labels: {}
      description: 2 backup agents of etcd/ns/app-etcd are uploading.
  silent:
    a restarted agent stands by:
      series: {quorate_backup_active: 1, 'quorate_backup_active{instance="m2"}': 0x20 1x2 0x8}
    the agent of another cluster is uploading:
      series: {quorate_backup_active: 1, 'quorate_backup_active{job="other-etcd"}': 1}

etcdBackupVerificationFailed:
  fires:
    a test restore fails:
      series: {quorate_backup_verification_failed: 1, quorate_backup_last_upload_timestamp_seconds: 0+60x30}
      labels: {}
      description: The archive of etcd/ns/app-etcd may not restore.
  silent:
    only a dead agent reports a failure:
      series:
        quorate_backup_verification_failed: 1
        quorate_backup_last_upload_timestamp_seconds: -600
        quorate_backup_verification_failed{instance="m2"}: 0
        quorate_backup_last_upload_timestamp_seconds{instance="m2"}: 0+60x30

etcdBackupVerificationOverdue:
  fires:
    no test restore for seven hours:
      minutes: 70
      series:
        quorate_backup_last_upload_timestamp_seconds: 0+60x70
        quorate_backup_last_verification_timestamp_seconds: -21600
      labels: {}
      description: etcd/ns/app-etcd has uploaded backups that are not verified.
  silent:
    a test restore is 40 minutes late:
      minutes: 70
      series:
        quorate_backup_last_upload_timestamp_seconds: 0+60x70
        quorate_backup_last_verification_timestamp_seconds: -21600x39 2400x30

etcdBackupGap:
  fires:
    a compaction overtakes the agent:
      series: {quorate_backup_gaps_total: 0x10 1x20}
      labels: {}
      description: In the last hour, revisions were compacted before the agent of etcd/ns/app-etcd had read them.
  silent:
    an old gap, and then a restart:
      series: {quorate_backup_gaps_total: 1x15 0x15}
