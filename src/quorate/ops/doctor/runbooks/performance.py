"""Runbooks for disk and network latency, overload and clock skew."""

from quorate.ops.doctor import thresholds as limit
from quorate.ops.doctor.runbooks.model import runbook


def _latency_meaning(what: str, limit_s: float) -> str:
    return (
        f"A member's {what} is above {limit_s * 1000:.0f} ms, either as the median while doctor ran, or as the p99 "
        f"since the member started (with at least {limit.MIN_OBSERVATIONS} samples). This is a warning."
    )


RUNBOOKS = {
    "slow-sync": runbook(
        "WAL fsync is slow",
        meaning=_latency_meaning("WAL fsync latency", limit.SYNC_S),
        impact="Long fsyncs slow down every write, and can cause elections.",
        confirm="""
            - Watch the FSYNC column, which is the p99 of the last minute. A good disk stays below 10 ms.
              $ quorate top
            - On the member's machine, look for a saturated disk and other writers.
              $ iostat -x 1 5
              $ pidstat -d 1 5
        """,
        fix="""
            - Move other workloads off the disk, or use a faster one: a local SSD, or a volume with more IOPS.
            - To give the WAL its own disk, here `/mnt/wal`, work on one member at a time. Move the WAL before you start
              the member with `--wal-dir`. A member that finds no WAL loses its Raft state.
              $ systemctl stop etcd && mv -T /var/lib/etcd/member/wal /mnt/wal/etcd && \\
                  echo ETCD_WAL_DIR=/mnt/wal/etcd >> /etc/etcd/etcd.conf && systemctl start etcd
        """,
    ),
    "slow-commit": runbook(
        "Backend commits are slow",
        meaning=_latency_meaning("backend commit latency", limit.COMMIT_S),
        impact="Slow commits of the database file can delay applying writes, which makes the member lag.",
        confirm="""
            - Watch the COMMIT column, which is the p99 of the last minute. A good disk stays below 25 ms.
              $ quorate top
            - On the member's machine, look for a saturated disk and other writers.
              $ iostat -x 1 5
              $ pidstat -d 1 5
            - If the disk is idle, check whether a CPU limit throttles the member. That delays commits too.
        """,
        fix="""
            - Move other workloads off the data directory's disk, or use a faster one.
            - If doctor also reports `fragmented`, defragment.
              $ quorate doctor --explain fragmented
        """,
    ),
    "slow-peers": runbook(
        "The network between members is slow",
        meaning=_latency_meaning("round-trip time to its peers", limit.PEER_S),
        impact="Every write and linearizable read needs a round trip to a quorum. Late heartbeats cause elections.",
        confirm="""
            - From the member's machine, measure latency and packet loss to each peer. If they are low, the peer is
              probably short of CPU.
              $ ping -c 20 etcd2
        """,
        fix="""
            - Fix packet loss or congestion, or move the members closer together.
            - If the latency is due to distance, set `--heartbeat-interval` to about the round-trip time and
              `--election-timeout` to ten times that. For example, set `ETCD_HEARTBEAT_INTERVAL=300` and
              `ETCD_ELECTION_TIMEOUT=3000` on all members and restart them one at a time. The timeout must be at least
              five times the interval.
        """,
    ),
    "slow-applies": runbook(
        "Many requests are slow to apply",
        meaning=f"""
            Since it started, a member has counted at least {limit.MIN_OBSERVATIONS} slow applies, and more than
            {limit.SLOW_APPLY_SHARE:.0%} of its applied entries. An apply is slow if it exceeds
            `--warning-apply-duration` (default 100 ms). This is a warning.
        """,
        impact="Entries are applied in order, so a slow one delays all later writes and linearizable reads.",
        confirm="""
            - Find the slow requests in the server log.
              $ journalctl -u etcd --since=-1h | grep 'apply request took too long'
        """,
        fix="""
            - Split large transactions and range deletes into smaller ones, and paginate large reads.
            - If small requests are slow too, give the member more CPU, and check the COMMIT column for a slow disk.
              $ quorate top
        """,
    ),
    "waiting": runbook(
        "Many proposals are pending",
        meaning=f"More than {limit.PENDING_PROPOSALS:,} proposals are pending on a member. This is a warning.",
        impact="""
            Writes arrive faster than the cluster commits them. Latency rises until writes time out or are rejected.
        """,
        confirm="""
            - On the member, check whether the number stays high.
              $ curl -s http://127.0.0.1:2381/metrics | grep ^etcd_server_proposals_pending
        """,
        fix="""
            - Fix any `no-leader`, `slow-sync` or `slow-peers` finding first.
            - Press `p` to see the prefixes with the most writes, and slow down their writers.
              $ quorate top
        """,
    ),
    "saturation": runbook(
        "A member's event loop or CPU limit is close to saturation",
        meaning=f"""
            In the last 5 minutes, a member has used more than {limit.CPU_SHARE:.0%} of its CPU limit. Or its event loop
            has used more than {limit.CPU_SHARE:.0%} of a core, and more than {limit.TURN_CPU_S * 1000:.0f} ms per
            iteration. This is a warning. Only Quorate members trigger it.
        """,
        impact="""
            One thread serves all requests of a member, so latency rises with the load until requests time out. A CPU
            limit also delays heartbeats.
        """,
        confirm="""
            - On the member, check whether the values stay high. Compacting or hashing a very large database can raise
              them for some minutes.
              $ curl -s http://127.0.0.1:2381/metrics | grep -E '^quorate_(loop_.*cpu|cpu_limit)'
            - Compare the members' load, and see which one is the leader.
              $ quorate top
        """,
        fix="""
            - If the member is at its CPU limit, raise the limit to two cores or remove it: `resources.limits.cpu` in
              Kubernetes, or `CPUQuota=` in systemd.
            - Find the clients that cause the load. Fix any `heavy-listers` or `hot-key` finding first.
              $ quorate clients
            - If only one member is busy, give the clients all endpoints, so that reads and watches are spread.
            - Move the members to machines with faster cores. More cores do not help, and more members do not help with
              writes.
            - Otherwise split the cluster: move a busy prefix and its clients to a second cluster. For Kubernetes, move
              events first, with the API server's `--etcd-servers-overrides`. The manual has the steps in Sizing >
              Splitting a cluster.
        """,
    ),
    "descriptors": runbook(
        "A member is running out of file descriptors",
        meaning=f"""
            A member uses more than {limit.DESCRIPTOR_SHARE:.0%} of its file descriptors, or of the client connections
            that they allow, or it has refused a client in the last {limit.RECENT_REFUSAL_S // 60} minutes. This is a
            warning, or an error if it has refused a client and is still that full.
        """,
        impact="""
            At the limit, new clients cannot connect, and neither can doctor. Quorate keeps descriptors for its files,
            peers and metrics. Upstream etcd may fail to open files.
        """,
        confirm="""
            - On the member's machine, compare the usage with the limit, and count each client's connections.
              $ curl -s http://127.0.0.1:2381/metrics | grep -E '^process_(open|max)_fds|^quorate_client_conn'
              $ ss -Htn 'sport = :2379' | awk '{sub(/:[0-9]+$/, "", $5); print $5}' | sort | uniq -c | sort -rn | head
        """,
        fix="""
            - If one client holds most of the connections, it probably leaks them. Fix or restart that client.
            - Otherwise raise the limit, for example with `LimitNOFILE=262144` under `[Service]`, on one member at a
              time.
              $ systemctl edit etcd
              $ systemctl restart etcd
        """,
    ),
    "audit-log": runbook(
        "A member cannot write its audit log",
        meaning="A write to `--audit-log` has failed in the last 15 minutes, or has hung for 5 s. This is a warning.",
        impact="The member keeps serving, but drops its audit records. The other members still record all writes.",
        confirm="""
            - On the member's machine, find the file and the error in the server log.
              $ journalctl -u etcd | grep 'dropping audit records'
        """,
        fix="""
            - Free space on that disk, or repair it. The member then continues the log, and records the gap.
            - If the log itself fills the disk, lower `--audit-log-max-bytes`.
            - If the disk is slow or hangs, move `--audit-log` to another one.
        """,
    ),
    "slow-watchers": runbook(
        "Events are queued for slow watchers",
        meaning=f"""
            More than {limit.PENDING_EVENTS:,} watch events are waiting to be sent on a member. This is a warning. Only
            upstream etcd triggers it.
        """,
        impact="The queue uses memory. A watcher that falls behind a compaction is canceled.",
        confirm="""
            - On the member's machine, count slow watchers and look for connections with a large Send-Q.
              $ curl -s http://127.0.0.1:2381/metrics | grep -E '^etcd_debugging_mvcc_(pending_events|slow_watcher)'
              $ ss -tn 'sport = :2379'
        """,
        fix="""
            - Restart clients that have stopped reading their watch streams.
            - Change slow clients to watch narrower prefixes, or to process events outside their receive loop.
        """,
    ),
    "internal-errors": runbook(
        "A member has survived a bug",
        meaning="""
            Quorate's own code has raised an unexpected exception since the member started. This is a warning.
        """,
        impact="""
            The member keeps serving. For `request` and `connection`, one request or connection has failed. For `audit`,
            records are missing or incomplete. Any other part restarts within 5 minutes, and does no work until then.
            A bug in consensus, apply or storage stops the member instead.
        """,
        confirm="""
            - On the member's machine, read the errors and their stacks.
              $ journalctl -u etcd | grep 'internal error'
            - Check whether the count still rises.
              $ curl -s http://127.0.0.1:2381/metrics | grep '^quorate_internal_errors_total'
        """,
        fix="""
            - Report the bug with those errors and Quorate's version. Read them first, because an error may quote a
              name.
            - If the count still rises, restart the member while the others are healthy. That also clears the warning.
            - If the errors began with an upgrade, roll back.
            - If `data-comparison` keeps failing, no learner is promoted, and new members with `--autopilot` do not
              serve. Check that doctor finds no difference in the data. Then restart the members one at a time without
              `--autopilot`, `--limit-prefix-growth` and `--auto-membership`. If that is not enough, roll back.
            - To turn off another part, remove its flag: `--autopilot`, `--limit-prefix-growth`, `--auto-membership`,
              `--audit-log`, `--backup-url` or `--listen-console-url`.
        """,
    ),
    "clocks": runbook(
        "Member clocks differ",
        meaning=f"""
            The clocks of two members differ by more than {limit.CLOCK_S:.0f} seconds, according to the `Date` header of
            their `/metrics` responses. This is a warning.
        """,
        impact="""
            Raft is not affected, but members can disagree on whether a JWT or a certificate is valid.
        """,
        confirm="""
            - On each machine, check that the clock is synchronized.
              $ timedatectl
        """,
        fix="""
            - Enable time synchronization on every machine, and check that it can reach its NTP servers.
              $ timedatectl set-ntp true
        """,
    ),
}
