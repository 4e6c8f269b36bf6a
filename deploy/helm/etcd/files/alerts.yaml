# Alert rules for a cluster of Quorate or upstream etcd members. The rules assume one Prometheus job per cluster, with
# "etcd" in its name. Change the job selector if yours differs. Alerts that etcd's mixin also has keep its names.
# After a change, run tools/gen_monitoring_doc.py, which copies the rules and runbooks to docs/reference/alerts.md.
# Each alert needs cases in tests/e2e/deploy/alert_cases.yaml.
groups:
  - name: etcd
    rules:
      - alert: etcdMembersDown
        expr: |
          count by (job) (up{job=~".*etcd.*"} == 0)
            or
          count by (job) (count by (job, To) (rate(etcd_network_peer_sent_failures_total{job=~".*etcd.*"}[2m]) > 0.01))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Members are down or unreachable.
          description: "{{ $value }} member(s) of {{ $labels.job }} do not respond to scrapes or to their peers."
          runbook: >-
            Run `quorate doctor`. If it finds all members up, check the scrape configuration and see
            `quorate doctor --explain peers-apart`. A member that waits to join a cluster fails its scrapes too; see
            `quorate doctor --explain members-waiting`. Otherwise see `quorate doctor --explain members-down`.
      - alert: etcdInsufficientMembers
        expr: sum by (job) (up{job=~".*etcd.*"}) < (count by (job) (up{job=~".*etcd.*"}) + 1) / 2
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: The cluster has lost quorum.
          description: "Only {{ $value }} member(s) of {{ $labels.job }} are up. Writes and linearizable reads fail."
          runbook: >-
            Start the members that are down. Force a new cluster only if a majority is permanently lost. See
            `quorate doctor --explain members-down`.
      - alert: etcdMemberNotServing
        expr: quorate_server_state{job=~".*etcd.*", state!="serving"} == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A member is running, but does not serve.
          description: "{{ $labels.instance }} of {{ $labels.job }} does not serve. Its state is {{ $labels.state }}."
          runbook: >-
            Run `quorate doctor` for the reason. Do not restart, empty or remove the member before that, because it may
            have the only copy of some data. For the states `starting`, `no_quorum` and `files_gone`, see
            `quorate doctor --explain no-leader`. Otherwise see `quorate doctor --explain members-waiting`.
      - alert: etcdDuplicateMember
        expr: quorate_server_twins{job=~".*etcd.*"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Several processes serve with one member ID, as separate clusters.
          description: "{{ $value }} other process(es) have the cluster ID and member ID of {{ $labels.instance }}."
          runbook: >-
            Stop the clients' writes, because each process accepts them on its own. See
            `quorate doctor --explain clusters-differ`.
      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job=~".*etcd.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A member has no leader.
          description: "{{ $labels.instance }} of {{ $labels.job }} has had no leader for one minute."
          runbook: >-
            If all members report this, quorum is lost. If only one does, it is partitioned. See
            `quorate doctor --explain no-leader`.
      - alert: etcdHighNumberOfLeaderChanges
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total{job=~".*etcd.*"}[15m])) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The leader changes frequently.
          description: "{{ $labels.job }} had {{ $value | humanize }} leader changes in 15 minutes."
          runbook: >-
            This is expected during a rolling restart. Otherwise check disk latency, network latency and CPU. See
            `quorate doctor --explain leader-changes`.
      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: |
          100 * sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*etcd.*",
            grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
            / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*etcd.*"}[5m])) > 5
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: More than 5% of the calls to a gRPC method fail.
          description: "{{ $value | humanize }}% of the {{ $labels.grpc_method }} calls to {{ $labels.instance }} fail."
          runbook: >-
            Break down `grpc_server_handled_total` by `grpc_code`. For Unavailable or DeadlineExceeded, see
            `quorate doctor --explain no-leader`. For ResourceExhausted, check `quorate_limit_actions_total`,
            and see `quorate doctor --explain no-space` and `quorate doctor --explain lagging`. For DataLoss, see
            `quorate doctor --explain corrupt`. For other codes, read the server log.
      - alert: etcdGRPCRequestsSlow
        # Requires members that run with --metrics=extensive. Lock and Campaign wait for other clients.
        expr: |
          histogram_quantile(0.99, sum by (job, instance, grpc_service, grpc_method, le) (rate(
            grpc_server_handling_seconds_bucket{job=~".*etcd.*", grpc_type="unary",
              grpc_method!~"Defragment|Lock|Campaign"}[5m]))) > 0.15
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The p99 latency of a gRPC method is above 150 ms.
          description: "p99 latency of {{ $labels.grpc_method }} on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook: >-
            This alert requires `--metrics=extensive`. Run `quorate top`. If FSYNC is high, see
            `quorate doctor --explain slow-sync`. Otherwise look for large requests or a lack of CPU, and see
            `quorate doctor --explain slow-applies`.
      - alert: etcdMemberCommunicationSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, To, le) (rate(
            etcd_network_peer_round_trip_time_seconds_bucket{job=~".*etcd.*"}[5m]))) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 round-trip time between members is above 150 ms.
          description: "p99 round-trip time from {{ $labels.instance }} to {{ $labels.To }} is {{ $value | humanizeDuration }}."
          runbook: >-
            Check for packet loss, congestion, or a peer that is short of CPU. See
            `quorate doctor --explain slow-peers`.
      - alert: etcdHighNumberOfFailedProposals
        expr: rate(etcd_server_proposals_failed_total{job=~".*etcd.*"}[15m]) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Many proposals fail.
          description: "{{ $value | humanize }} proposals per second fail on {{ $labels.instance }}."
          runbook: >-
            Proposals fail during elections, without quorum, and when they time out under load. Run `quorate doctor`,
            and see `quorate doctor --explain leader-changes` and `quorate doctor --explain waiting`.
      - alert: etcdHighFsyncDurations
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(
            etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*etcd.*"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 WAL fsync latency is above 500 ms.
          description: "p99 WAL fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook: >-
            The WAL disk is too slow or shared with another workload. See `quorate doctor --explain slow-sync`.
      - alert: etcdHighCommitDurations
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(
            etcd_disk_backend_commit_duration_seconds_bucket{job=~".*etcd.*"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 backend commit latency is above 250 ms.
          description: "p99 backend commit latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook: >-
            The database disk is too slow or shared with another workload. See `quorate doctor --explain slow-commit`.
      - alert: etcdDatabaseQuotaLowSpace
        expr: |
          100 * etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"} / (etcd_server_quota_backend_bytes{job=~".*etcd.*"} > 0) > 95
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: A database is above 95% of its quota.
          description: "{{ $labels.instance }} uses {{ $value | humanize }}% of its quota. At 100% the cluster rejects puts."
          runbook: >-
            Compact and defragment now, or raise the quota. See `quorate doctor --explain quota`.
      - alert: etcdExcessiveDatabaseGrowth
        expr: |
          predict_linear(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[4h], 4 * 3600)
            > (etcd_server_quota_backend_bytes{job=~".*etcd.*"} > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A database will reach its quota within four hours.
          description: "At the growth rate of the last four hours, {{ $labels.instance }} will reach its quota."
          runbook: >-
            Run `quorate du` to see whether live keys or history are growing. See `quorate doctor --explain filling`.
      - alert: etcdPrefixGrowing
        expr: |
          max by (job, prefix) (quorate_prefix_growth_bytes{job=~".*etcd.*", state="growing"})
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: One prefix is filling the database.
          description: >-
            New keys under {{ $labels.prefix }} will be refused if it keeps growing. It has {{ $value | humanize }}B.
            {{- range query `topk by (job, prefix) (1, quorate_prefix_growth_bytes_per_second)` }}
            {{- if and (eq .Labels.job $labels.job) (eq .Labels.prefix $labels.prefix) }}
            It grew by {{ .Value | humanize }}B/s{{ with .Labels.client }}, mostly from {{ . }}{{ end }}.{{ end }}{{ end }}
            {{- if match "^[(]hidden " $labels.prefix }} Run `quorate doctor` to see the prefix.{{ end }}
          runbook: >-
            Run `quorate doctor` to see the prefix and its client. See `quorate doctor --explain prefix-growth`.
      - alert: etcdPrefixLimited
        expr: |
          max by (job, prefix) (quorate_prefix_growth_bytes{job=~".*etcd.*", state="limited"})
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: New keys under a prefix are refused.
          description: >-
            New keys under {{ $labels.prefix }} are refused. It had reached {{ $value | humanize }}B.
            {{- range query `topk by (job, prefix) (1, quorate_prefix_growth_bytes_per_second)` }}
            {{- if and (eq .Labels.job $labels.job) (eq .Labels.prefix $labels.prefix) }}
            It grew by {{ .Value | humanize }}B/s{{ with .Labels.client }}, mostly from {{ . }}{{ end }}.{{ end }}{{ end }}
            {{- if match "^[(]hidden " $labels.prefix }} Run `quorate doctor` to see the prefix.{{ end }}
          runbook: >-
            Run `quorate doctor` to see the prefix and its client. See `quorate doctor --explain prefix-growth`.
      - alert: etcdDatabaseHighFragmentationRatio
        expr: |
          etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*etcd.*"} / etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"} < 0.5
            and
          etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"} - etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*etcd.*"} > 104857600
        # New writes soon reuse what a periodic compaction frees. For that reason autopilot may wait an hour.
        for: 90m
        labels: {severity: warning}
        annotations:
          summary: More than half of a database file, and more than 100 MiB, is free space.
          description: "Only {{ $value | humanizePercentage }} of the database file of {{ $labels.instance }} is in use."
          runbook: >-
            Defragment one member at a time. See `quorate doctor --explain fragmented`.
      - alert: etcdVolumeLowSpace
        expr: |
          quorate_volume_free_bytes{job=~".*etcd.*"} < clamp(0.1 * quorate_volume_size_bytes{job=~".*etcd.*"}, 256e6, 5e9)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member's volume has less than 256 MB free, or less than both 10% and 5 GB.
          description: "The {{ $labels.volume }} volume of {{ $labels.instance }} has {{ $value | humanize }}B free."
          runbook: >-
            Enlarge the volume, or delete other programs' files from it. See `quorate doctor --explain volume-space`.
      - alert: etcdVolumeAlmostFull
        expr: quorate_volume_free_bytes{job=~".*etcd.*"} < 128e6
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A member's volume has less than 128 MB free.
          description: "The {{ $labels.volume }} volume of {{ $labels.instance }} has {{ $value | humanize }}B free."
          runbook: >-
            Free space now, because the member exits when its files cannot grow. Never delete WAL files. See
            `quorate doctor --explain volume-space`.
      - alert: etcdClientConnectionsRefused
        expr: increase(quorate_client_connections_refused_total{job=~".*etcd.*"}[15m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A member refuses clients, because it is out of file descriptors.
          description: "{{ $labels.instance }} has refused {{ $value | humanize }} connections in 15 minutes."
          runbook: >-
            Look for a client that leaks connections, or raise the open-file limit. See
            `quorate doctor --explain descriptors`.
      - alert: etcdApplyBacklog
        expr: |
          etcd_server_proposals_committed_total{job=~".*etcd.*"} - etcd_server_proposals_applied_total{job=~".*etcd.*"} > 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A member applies entries more slowly than the cluster commits them.
          description: "{{ $labels.instance }} is {{ $value }} entries behind. Above 5000 it rejects writes."
          runbook: >-
            Check the member's disk and CPU, and look for large transactions. See `quorate doctor --explain lagging` and
            `quorate doctor --explain slow-applies`.
      - alert: etcdEventLoopNearSaturation
        # Both gauges are averages over 5 minutes. A busy loop with short iterations can still serve larger batches.
        expr: |
          quorate_loop_cpu_ratio{job=~".*etcd.*"} > 0.8
            and
          quorate_loop_turn_cpu_seconds{job=~".*etcd.*"} > 0.001
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member's event loop is close to saturation, so more load will raise latency.
          description: "The event loop of {{ $labels.instance }} uses {{ $value | humanizePercentage }} of a core."
          runbook: >-
            Reduce the load, use a faster core, or split the cluster (in the manual: Sizing > Splitting a cluster). More
            cores do not help. See `quorate doctor --explain saturation`.
      - alert: etcdCPULimitNearlyReached
        expr: quorate_cpu_limit_ratio{job=~".*etcd.*"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A member uses more than 80% of its CPU limit.
          description: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its CPU limit."
          runbook: >-
            Raise or remove the limit, because throttling delays requests and heartbeats. See
            `quorate doctor --explain saturation`.
      - alert: etcdAlarmRaised
        expr: max by (job, alarm_type) (etcd_debugging_server_alarms{job=~".*etcd.*"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A NOSPACE or CORRUPT alarm is active.
          description: "The {{ $labels.alarm_type }} alarm is active in {{ $labels.job }}, so writes are rejected."
          runbook: >-
            Do not disarm the alarm before you have fixed its cause. For NOSPACE, see
            `quorate doctor --explain no-space`. For CORRUPT, do not remove any member, and see
            `quorate doctor --explain corrupt`.
      - alert: etcdAuditLogFailing
        expr: |
          quorate_audit_failing{job=~".*etcd.*"} == 1
            or
          increase(quorate_audit_dropped_total{job=~".*etcd.*"}[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member cannot write its audit log, or has recently dropped records.
          description: "The audit log of {{ $labels.instance }} is incomplete."
          runbook: >-
            Check the free space and the latency of the disk of `--audit-log`. See `quorate doctor --explain audit-log`.
      - alert: etcdInternalErrors
        # The second condition covers errors before a member's first scrape.
        expr: |
          increase(quorate_internal_errors_total{job=~".*etcd.*"}[15m]) > 0
            or
          (quorate_internal_errors_total{job=~".*etcd.*"} > 0
            and ignoring (part) time() - process_start_time_seconds{job=~".*etcd.*"} < 900)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A member has survived a bug in the last 15 minutes.
          description: "{{ $labels.instance }} has had an internal error (part: {{ $labels.part }})."
          runbook: >-
            Search the member's log for `internal error`. See `quorate doctor --explain internal-errors`.
      - alert: etcdCertificateExpiring
        # The share of the lifetime keeps this silent for short-lived certificates that are renewed in time.
        expr: |
          quorate_certificate_not_after_timestamp_seconds{job=~".*etcd.*"} - time() < clamp_max(0.1 * (
            quorate_certificate_not_after_timestamp_seconds{job=~".*etcd.*"}
              - quorate_certificate_not_before_timestamp_seconds{job=~".*etcd.*"}), 30 * 86400)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A member's certificate or CA has less than both 30 days and 10% of its lifetime left.
          description: >-
            The time left for the {{ $labels.certificate }} certificate of {{ $labels.instance }} is
            {{ $value | humanizeDuration }}.
          runbook: >-
            Renew the certificate. If its renewal is automatic, find out why that has failed. See
            `quorate doctor --explain member-certificate`. For `client-ca` or `peer-ca`, see
            `quorate doctor --explain authority-certificate`.
      - alert: etcdCertificateAlmostExpired
        expr: |
          quorate_certificate_not_after_timestamp_seconds{job=~".*etcd.*"} - time() < clamp_max(0.05 * (
            quorate_certificate_not_after_timestamp_seconds{job=~".*etcd.*"}
              - quorate_certificate_not_before_timestamp_seconds{job=~".*etcd.*"}), 7 * 86400)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A member's certificate or CA has expired, or has less than both 7 days and 5% of its lifetime left.
          description: >-
            The time left for the {{ $labels.certificate }} certificate of {{ $labels.instance }} is
            {{ $value | humanizeDuration }}.
          runbook: >-
            Renew the certificate now, because new connections fail after it expires. See
            `quorate doctor --explain member-certificate`. For `client-ca` or `peer-ca`, see
            `quorate doctor --explain authority-certificate`.
  # Continuous backup. These rules match any job with the quorate_backup_* metrics: members with --backup-url, or
  # `quorate backup run --listen-metrics`. Give the separate agents of an archive one job, with "quorate-backup" and
  # without "etcd" in its name, so that the rules above do not count them as members. Agents on standby report the
  # archive's state too, and a member keeps the last values of a dead agent, so the newest report of a job counts.
  - name: etcd-backup
    rules:
      - alert: etcdBackupUploadStale
        # The first part ignores times that were in the future when reported, because they would hide a dead agent.
        expr: |
          time() - (max by (job) (max_over_time((quorate_backup_last_upload_timestamp_seconds <= time() + 300)[1h:1m])) > 0) > 300
            or
          time() - max by (job) (last_over_time(quorate_backup_last_upload_timestamp_seconds[1h])) < -300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The last backup upload is more than 5 minutes old, or more than 5 minutes in the future.
          description: "The age of the last upload of {{ $labels.job }} is {{ $value | humanizeDuration }}."
          runbook: >-
            Newer writes may not be backed up. Check that the agent is running, and read its log. If the age is
            negative, check the clocks of the agent and of Prometheus. See `quorate doctor --explain continuous-backup`.
      - alert: etcdBackupProblems
        expr: max by (job) (quorate_backup_problems) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The backup agent reports problems that can keep a restore from working.
          description: "Problems with the backup of {{ $labels.job }}: {{ $value }}."
          runbook: >-
            Run `quorate doctor --backup-url URL` or `quorate backup list URL`, which name them: snapshots that fail or
            are overdue, missing objects, failing retention, data that differs from the cluster's, or another cluster
            that uses the archive. See `quorate doctor --explain continuous-backup`.
      - alert: etcdBackupNotRunning
        expr: |
          max by (job) (quorate_backup_last_upload_timestamp_seconds) == 0
            or
          max by (job) (up{job=~".*quorate-backup.*"}) == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: A backup agent is down, or has not uploaded anything.
          description: "The backup agent of {{ $labels.job }} does not respond to scrapes, or reports no upload."
          runbook: >-
            Start the agent, or read in its log why it cannot reach the store or take a snapshot. A new archive in a
            bucket needs `--backup-recipient`. See `quorate doctor --explain continuous-backup`.
      - alert: etcdBackupNoActiveAgent
        # Members on standby also report the uploads of a copy. Members without --backup-url lack this metric.
        expr: max by (job) (quorate_backup_active) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: None of the cluster's backup agents is uploading.
          description: "All backup agents of {{ $labels.job }} are on standby, or cannot start."
          runbook: >-
            New writes are not backed up. Read the agents' logs, first the leader's: they may refuse an archive to which
            a copy of the cluster has written. See `quorate doctor --explain continuous-backup`.
      - alert: etcdBackupSeveralActiveAgents
        expr: sum by (job) (quorate_backup_active) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Several backup agents are uploading, so they probably do not share one archive.
          description: "{{ $value }} backup agents of {{ $labels.job }} are uploading."
          runbook: >-
            Check that all agents have the same URL, and that a directory's file system is mounted on every machine.
            If the archives are meant to differ, give each its own job. See `quorate doctor --explain continuous-backup`.
      - alert: etcdBackupVerificationFailed
        expr: |
          max by (job) (quorate_backup_verification_failed and time() - quorate_backup_last_upload_timestamp_seconds < 300) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The latest test restore of the backup failed.
          description: "The archive of {{ $labels.job }} may not restore."
          runbook: >-
            Run `quorate backup verify URL`, which names the objects that are missing or corrupt. See
            `quorate doctor --explain continuous-backup`.
      - alert: etcdBackupVerificationOverdue
        expr: |
          max by (job) (quorate_backup_last_upload_timestamp_seconds)
            - max by (job) (quorate_backup_last_verification_timestamp_seconds) > 6 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: No test restore of the backup has succeeded for 6 hours, or none ever has.
          description: "{{ $labels.job }} has uploaded backups that are not verified."
          runbook: >-
            Read the agent's log, and check the free space in its work directory. If `--verify-interval` is longer than
            6 hours, change this rule. See `quorate doctor --explain continuous-backup`.
      - alert: etcdBackupGap
        expr: sum by (job) (increase(quorate_backup_gaps_total[1h])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The backup has a new gap.
          description: "In the last hour, revisions were compacted before the agent of {{ $labels.job }} had read them."
          runbook: >-
            The revisions in the gap cannot be restored; `quorate backup list URL` shows them. The agent continues with
            a new snapshot. See `quorate doctor --explain continuous-backup`.
