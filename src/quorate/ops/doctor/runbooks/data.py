"""Runbooks for data integrity, database space and backups."""

from quorate.ops.doctor import thresholds as limit
from quorate.ops.doctor.runbooks.model import runbook
from quorate.ops.doctor.runbooks.procedures import (
    CLEAN_UP_LEAK,
    RECLAIM_SPACE,
    RESOLVE_DIVERGENCE,
    RESTORE_SNAPSHOT,
    RESUME_BACKUPS,
)

RUNBOOKS = {
    "corrupt": runbook(
        "Members have diverged, or the CORRUPT alarm is active",
        meaning="""
            The alarm is active, or members have different hashes at the same revision, or different revisions at the
            same applied index. Or they differ in their users, their roles, the order of a role's permissions, the auth
            revision, or whether authentication is enabled. No hash covers these, and comparing them requires the root
            role. This is an error. Neither the alarm nor the majority identifies the correct member.
        """,
        impact="""
            Clients get different data from different members. While the alarm is active, the cluster rejects writes.
            Members with different users, roles or auth revisions disagree about which writes are permitted, so their
            keys diverge too. The order of permissions decides which one a later grant replaces. Replacing a member now
            can destroy the only correct copy.
        """,
        confirm="""
            - List the alarms, and compare the hashes of all voters. Hashes are comparable only at the same revision, so
              stop the clients first.
              $ etcdctl alarm list
              $ ETCDCTL_ENDPOINTS=VOTER_URLS etcdctl endpoint hashkv -w table
            - If doctor names a user or role, read it from each member. To compare all users and roles, follow steps 3
              to 5 of "Resolve diverged data", which change nothing.
              $ ETCDCTL_ENDPOINTS=MEMBER_URL etcdctl user get USER
              $ ETCDCTL_ENDPOINTS=MEMBER_URL etcdctl role get ROLE -w json
        """,
        fix="""
            - If doctor reports that all members now hold the same data, take a backup and clear the alarm.
              $ etcdctl snapshot save backup.db
              $ etcdctl alarm disarm
            - In every other case, follow "Resolve diverged data".
        """,
        procedures=(RESOLVE_DIVERGENCE, RESTORE_SNAPSHOT, RESUME_BACKUPS),
    ),
    "no-space": runbook(
        "The NOSPACE alarm is active",
        meaning="""
            A member's database reached `--quota-backend-bytes`. The alarm stays active until it is disarmed. This is an
            error.
        """,
        impact="""
            All members reject puts and lease grants with `database space exceeded`. Reads, deletes, compaction and
            defragmentation still work.
        """,
        confirm="""
            - Compare each member's database size with its quota.
              $ etcdctl alarm list
              $ etcdctl endpoint status --cluster -w table
            - On upstream etcd, find the keys whose history fills the database. A compaction deletes the evidence.
              $ etcdctl snapshot save snapshot.db
              $ quorate du --from=snapshot.db
        """,
        fix="""
            - Free space and disarm the alarm. Writes work again if this exits with status 0. "Reclaim space" has the
              details.
              $ quorate maintain
            - If history filled the database, enable automatic compaction on all members, for example with
              `ETCD_AUTO_COMPACTION_RETENTION=1h`. With `ETCD_AUTOPILOT=true`, Quorate members also defragment and
              disarm the alarm on their own.
        """,
        procedures=(RECLAIM_SPACE,),
    ),
    "prefix-growth": runbook(
        "One prefix is filling the database",
        meaning="""
            Members run with `--limit-prefix-growth`, live data nears the quota, and most of the newest data is under
            one prefix. This is a warning, and an error once new keys under that prefix are refused.
        """,
        impact="""
            Shortly before the quota is reached, creating a key under the prefix fails with `prefix growth limit`.
            Updates, deletes and other prefixes keep working.
        """,
        confirm="""
            - See which prefixes use the space.
              $ quorate du
        """,
        fix="""
            - Follow "Clean up a leak".
        """,
        procedures=(CLEAN_UP_LEAK,),
    ),
    "quota": runbook(
        "A database is close to its quota, or quotas differ",
        meaning=f"""
            A member's database file has reached {limit.QUOTA_WARNING:.0%} of its quota (a warning) or
            {limit.QUOTA_ERROR:.0%} (an error). Doctor also warns if a member's quota is at most half of the largest
            quota in the cluster.
        """,
        impact="When any one member reaches its quota, it raises the NOSPACE alarm and the whole cluster rejects puts.",
        confirm="""
            - Compare each member's database size, size in use and quota.
              $ etcdctl endpoint status --cluster -w table
        """,
        fix="""
            - If the quotas differ, set the same `--quota-backend-bytes` on all members and restart them one at a time.
            - If much of the file is not in use, defragmentation is enough. It keeps the history.
              $ quorate maintain --no-compact
            - Otherwise follow "Reclaim space".
        """,
        procedures=(RECLAIM_SPACE,),
    ),
    "filling": runbook(
        "A database will reach its quota soon",
        meaning=f"""
            At its current growth rate, a database will reach its quota within {limit.FORECAST_DAYS} days. The forecast
            looks ahead at most {limit.FORECAST_FACTOR} times as long as the database has been observed.
            This is a warning. Only `quorate console` reports it,
            because it needs about 15 minutes of samples.
        """,
        impact="At the quota, the member raises the NOSPACE alarm and the whole cluster rejects puts.",
        confirm="""
            - See which prefixes use the space, and how much of it is history.
              $ quorate du
            - Press `p` to see the prefixes with the most writes.
              $ quorate top
        """,
        fix="""
            - If history is growing, enable or shorten automatic compaction on all members, for example with
              `ETCD_AUTO_COMPACTION_RETENTION=1h`.
            - If live keys are growing, fix the client that creates them, or attach the keys to leases.
            - To gain time, follow "Reclaim space".
        """,
        procedures=(RECLAIM_SPACE,),
    ),
    "volume-space": runbook(
        "A member's data or WAL volume is almost full",
        meaning=f"""
            This is a warning if less than {limit.VOLUME_MIN_BYTES // 10**6} MB is free, or less than both
            {limit.VOLUME_SHARE:.0%} of the volume and {limit.VOLUME_MAX_BYTES // 10**9} GB. It is an error below
            {limit.VOLUME_ERROR_BYTES // 10**6} MB. Upstream etcd does not report its free space.
        """,
        impact="""
            The member exits when its database or WAL cannot grow. If all members have volumes of the same size, they
            exit at about the same time. The quota does not prevent this, because it limits only the database.
        """,
        confirm="""
            - On the member's machine, see what uses the volume. With `--wal-dir`, check that directory too.
              $ df -h /var/lib/etcd
              $ du -xh /var/lib/etcd
        """,
        fix="""
            - Enlarge the volume, or delete or move other files, such as logs and saved snapshots. Never delete files in
              `member/wal`, or `member/snap/db`.
            - If the database is large, follow "Reclaim space". Free other space first, because defragmentation writes a
              copy of the data in use.
        """,
        procedures=(RECLAIM_SPACE,),
    ),
    "fragmented": runbook(
        "A database file is mostly free space",
        meaning=f"""
            A database file is larger than {limit.MIN_DEFRAG_BYTES // 10**6} MB and less than half of it is in use. This
            is a warning.
        """,
        impact="The file wastes disk space and makes snapshots larger. The quota applies to the file size.",
        confirm="""
            - Compare the database size with the size in use.
              $ etcdctl endpoint status --cluster -w table
        """,
        fix="""
            - Defragment one member at a time, the leader last. Each member needs free disk space for a copy of its
              data. An upstream etcd member serves no requests while it defragments.
              $ quorate maintain --no-compact
            - To prevent a repeat, run that command from cron, or set `ETCD_AUTOPILOT=true` on Quorate members.
        """,
    ),
    "history": runbook(
        "History is not being compacted",
        meaning=f"""
            More than {limit.HISTORY_REVISIONS:,} revisions have been written since the last compacted revision. This is
            a warning.
        """,
        impact="Old revisions use memory and database space, and slow down restarts. The database grows to its quota.",
        confirm="""
            - On a member, compare the current revision with the compacted revision.
              $ curl -s http://127.0.0.1:2381/metrics | grep -E '^etcd_debugging_mvcc_(current|compact)_revision'
        """,
        fix="""
            - Enable automatic compaction on all members, for example with `ETCD_AUTO_COMPACTION_RETENTION=1h`, and
              restart them one at a time. In Kubernetes the API server compacts, so check its
              `--etcd-compaction-interval` instead.
            - To free the space now, follow "Reclaim space".
        """,
        procedures=(RECLAIM_SPACE,),
    ),
    "many-leases": runbook(
        "The cluster has many leases",
        meaning=f"More than {limit.LEASES:,} leases are active. This is a warning.",
        impact="Each lease uses memory, and each expiry is a write. Many simultaneous expiries delay other writes.",
        confirm="""
            - Count the leases, then inspect a few. Their keys identify the client.
              $ etcdctl lease list | head
              $ etcdctl lease timetolive --keys LEASE_ID
        """,
        fix="""
            - Change the client to share one lease among its keys, and to revoke leases that it no longer needs.
            - Revoke leaked leases. This deletes the keys attached to them.
              $ etcdctl lease revoke LEASE_ID
        """,
    ),
    "hot-key": runbook(
        "One key is written very often",
        meaning=f"""
            One key received at least {limit.HOT_WRITES_S} writes per second during a short watch of all keys. This is a
            warning. The check requires permission to read all keys.
        """,
        impact="""
            Every write is stored until the next compaction, and sent to all the key's watchers.
        """,
        confirm="""
            - Look at the key's recent revisions.
              $ quorate history KEY --limit 20
        """,
        fix="""
            - Change the client to write less often, or keep fast-changing data such as counters outside etcd.
            - Until then, compact more often, for example with `ETCD_AUTO_COMPACTION_RETENTION=5m` on all members.
        """,
    ),
    "backups": runbook(
        "No recent backup was detected",
        meaning=f"""
            All members have been running for more than {limit.BACKUP_DAYS} days, and none has served a snapshot since
            it started. This is a warning. Doctor cannot detect backups made with volume snapshots or file copies.
        """,
        impact="Without a backup, you cannot recover from the loss of all disks or from an accidental delete.",
        confirm="""
            - Check your backup job, and count the snapshots that each member has served.
              $ curl -s http://127.0.0.1:2381/metrics | grep ^etcd_disk_backend_snapshot_duration_seconds_count
        """,
        fix="""
            - Take a backup and verify it.
              $ etcdctl snapshot save backup.db
              $ quorate utl verify backup.db
            - Schedule this daily, and store the files on another machine.
            - Or back up continuously: start the members with `--backup-url`, or run `quorate backup run URL`. If such
              an agent is already running, pass its URL to doctor, and see `quorate doctor --explain continuous-backup`.
              $ quorate doctor --backup-url=URL
        """,
    ),
    "continuous-backup": runbook(
        "Continuous backup is failing",
        meaning=f"""
            No agent is active, the last upload is more than {limit.UPLOAD_AGE_S // 60} minutes old, there is no
            snapshot after {limit.FIRST_SNAPSHOT_S // 60} minutes, or the test restore failed or has not succeeded for
            {limit.VERIFICATION_AGE_S // 3600} hours. Or snapshots or retention are failing, objects are missing, or the
            last upload is dated in the future. Or the archive and the cluster have had different data, or another
            cluster uses the archive. Or a member has `--backup-identity` but no `--backup-recipient`, so it does not
            encrypt. With `--backup-url=URL`, doctor reads the archive instead of the members' metrics, and also reports
            gaps and clock jumps of the last {limit.RECENT_GAP_S // 3600} hours, and an unreadable archive.
        """,
        impact="The cluster keeps serving, but a restore may lose recent writes or fail.",
        confirm="""
            - List what can be restored. URL is the archive's directory or bucket.
              $ quorate backup list URL
            - Read the agent's errors. Normally, the leader's agent uploads.
              $ journalctl -u etcd | grep backup/agent
        """,
        fix="""
            - Until the backup works again, take snapshots by hand.
              $ etcdctl snapshot save backup.db
            - If uploads have stopped, start the agent, or fix the error that it logs. If it logs no error, compare the
              clocks of the agent's machine and this one.
            - If the agent logs `cannot create the archive`, set `--backup-recipient` on all members to a public key, or
              to `none` for unencrypted backups.
            - If a test restore failed or objects are missing, find out which points are affected. Add `--identity FILE`
              for an encrypted archive. Check that no lifecycle rule or cleanup job deletes the archive's objects.
              $ quorate backup verify URL
            - If the archive and the cluster had different data, either may be corrupt. Restore the archive's version
              at the REVISION that `list` names, start a member on it, and compare its keys with the cluster's. Correct
              the keys that are wrong. If doctor also reports that the members differ, resolve that first.
              $ quorate restore URL --revision=REVISION --bump-revision=0 --data-dir=archived.etcd
            - A disagreement and a lost snapshot stay reported until you acknowledge them. After that, a restore of
              REVISION can give the cluster's version, and the archive's version expires like any other backup.
              $ quorate backup acknowledge URL
            - If a member has an identity but no recipient, set `--backup-recipient` on all members to the public key,
              which is in the identity's file. Earlier backups stay in plaintext until retention deletes them.
            - If a history is split, a copy of the cluster has written to it. Stop the copy, or give it its own URL.
              Then choose the original's side, which its agent has logged as `side`.
              $ quorate backup acknowledge URL --history=SIDE
            - If the archive's directory does not exist, mount its volume. If the archive is lost, create it again.
            - If a history mixes the backups of different clusters, back up to a new URL. Delete the old archive when
              you no longer need its points.
            - If a test restore is overdue, check the free space in the agent's work directory, and `--verify-interval`.
            - A gap cannot be filled, but the points before and after it can be restored. To prevent gaps, set
              `--auto-compaction-retention` to more than the longest outage of the agent or the store.
            - If the archive is shared or belongs to another cluster, give each cluster its own URL. If this cluster
              replaces the archived one, as after a restore, follow "Resume the backups".
        """,
        procedures=(RESUME_BACKUPS,),
    ),
}
