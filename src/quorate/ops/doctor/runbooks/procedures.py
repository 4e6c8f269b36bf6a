"""Recovery procedures that several runbooks share. They must agree with docs/snapshots.md and docs/operations.md."""

from __future__ import annotations

from quorate.ops.doctor.runbooks.model import Procedure, parse_steps

REPLACE_MEMBER = Procedure(
    "Replace a member",
    parse_steps(r"""
        - Check that the other members have quorum and hold the same data. If doctor reports `corrupt`,
          `member-lists-differ`, `leaders-differ` or `clusters-differ`, do not remove any member. Resolve that finding
          first.
          $ quorate doctor
        - On any machine, replace the member, here `etcd3`. The command shows its plan, removes the member, adds a
          learner, prints its settings, and promotes it when it has caught up. It is safe to interrupt and to run
          again. If two of five members are lost, replace one after the other.
          $ quorate member replace etcd3 --peer-urls=https://etcd3:2380
        - While the command waits, start `etcd3` with an empty data directory and the printed settings. On its machine,
          run this function of `/etc/etcd/operator.sh` and paste the settings. It stops the member, moves the old data
          aside, appends the settings to `/etc/etcd/etcd.conf`, and starts the member. If the member uses `--wal-dir`,
          move the files in that directory away first.
          $ . /etc/etcd/operator.sh && join_member
    """),
)

RECOVER_QUORUM = Procedure(
    "Recover from quorum loss",
    parse_steps(r"""
        - Use this procedure only if a majority of the voters is permanently lost. Writes that were acknowledged shortly
          before the failure may be missing afterward. If no member has its data directory, follow "Restore a snapshot"
          instead.
        - Stop the member on every surviving machine. If there are several, write a report on each, and copy the reports
          to all of them.
          $ systemctl stop etcd
          $ quorate recover --data-dir=/var/lib/etcd --write-report=$HOSTNAME.json
        - Recover, with one `--report` for each other survivor. The command shows what may be lost, keeps a copy, and
          turns the directory into a one-member cluster. If another survivor has a more complete log, it names that
          machine instead. Then start only the recovered member, with its usual settings.
          $ quorate recover --data-dir=/var/lib/etcd --report=etcd2.json && systemctl start etcd
        - Point `ETCDCTL_ENDPOINTS` at that member. Add the others one at a time, with steps 2 and 3 of "Replace a
          member".
    """),
)

RESTORE_SNAPSHOT = Procedure(
    "Restore a snapshot",
    parse_steps(r"""
        - If you have a continuous backup, write its newest state as a snapshot. Add `--identity FILE` if it is
          encrypted.
          $ quorate restore URL --output=backup.db
        - Copy the same snapshot, here `backup.db`, to every machine and verify it. All writes made after the snapshot
          will be lost.
          $ quorate utl verify backup.db
        - On every machine, stop the member and move its data away. If it uses `--wal-dir`, move the files in that
          directory away too, and pass the same `--wal-dir` in the next step. Continue only when all are stopped.
          $ systemctl stop etcd
          $ if [ -d /var/lib/etcd/member ]; then mv /var/lib/etcd/member /var/lib/etcd.old-$(date +%s); fi
        - Restore on every machine. Use the same `--initial-cluster-token` on all members, and a new one for every
          restore. `--bump-revision` and `--mark-compacted` make watch clients read all keys again instead of missing
          events. Kubernetes requires them.
          $ etcdutl snapshot restore backup.db --data-dir=/var/lib/etcd --name=$HOSTNAME \
              --initial-cluster=etcd1=https://etcd1:2380,etcd2=https://etcd2:2380,etcd3=https://etcd3:2380 \
              --initial-cluster-token=restored-1 --initial-advertise-peer-urls=https://$HOSTNAME:2380 \
              --bump-revision=1000000000 --mark-compacted
          $ chown -R etcd: /var/lib/etcd
        - Start all members, then check the cluster.
          $ systemctl start --no-block etcd
          $ quorate doctor
    """),
)

RESOLVE_DIVERGENCE = Procedure(
    "Resolve diverged data",
    parse_steps(r"""
        - Stop the clients. Do not remove a member, delete a data directory, compact, or disarm an alarm.
        - If a member is down, copy its data directory before you start it, because the leader may overwrite its data.
          $ cp -a /var/lib/etcd /var/lib/etcd.copy-$(date +%s)
        - Save a snapshot and a dump of each member, and compare the dumps.
          $ for m in etcd1 etcd2 etcd3; do ETCDCTL_ENDPOINTS=https://$m:2379 etcdctl snapshot save $m.db; done
          $ for m in etcd1 etcd2 etcd3; do ETCDCTL_ENDPOINTS=https://$m:2379 \
              etcdctl get "" --prefix --consistency=s > $m.txt; done
          $ diff -a etcd1.txt etcd2.txt
          $ diff -a etcd2.txt etcd3.txt
        - Decide from the values which member is correct. Do not trust the majority: a member that joined later copied
          the leader's data, including any corruption.
        - Follow "Restore a snapshot" with the snapshot of the correct member. Keep the other snapshots.
        - Clear the alarms that the snapshot contained, then start the clients.
          $ etcdctl alarm disarm
    """),
)

RECLAIM_SPACE = Procedure(
    "Reclaim space",
    parse_steps(r"""
        - If doctor reports `corrupt`, `member-lists-differ`, `leaders-differ` or `clusters-differ`, resolve that
          finding first. Compaction deletes the history that you need to compare the members.
          $ quorate doctor
        - Compact, defragment one member at a time, and disarm NOSPACE if every member then has room. This permanently
          deletes all but the last 10,000 revisions, or more if those nearly fill the quota. Each member needs free disk
          space for a copy of its data, and an upstream etcd member serves no requests while it defragments.
          $ quorate maintain
        - If the command reports that live keys fill the quota, delete the keys that you do not need, and run it again.
          Deletes are accepted during a NOSPACE alarm. If you need all keys, raise `--quota-backend-bytes` on all
          members instead, for example with `ETCD_QUOTA_BACKEND_BYTES=8589934592`, and restart them one at a time.
          $ quorate du
          $ etcdctl del --prefix /UNNEEDED/PREFIX/
    """),
)

TEST_PEER_NETWORK = Procedure(
    "Test the peer network",
    parse_steps(r"""
        - Check that every peer URL is correct. `--consistency=s` works without quorum.
          $ etcdctl member list --consistency=s -w table
        - From each member's machine, connect to the peer URL of each other member. Use the member's peer certificate. A
          timeout points to a firewall or routing problem, and a TLS error to the certificates.
          $ curl --max-time 5 --cacert /etc/etcd/ssl/peer-ca.pem --cert /etc/etcd/ssl/peer.pem \
              --key /etc/etcd/ssl/peer-key.pem https://etcd2:2380/version
        - Search the server log on both sides for the reason.
          $ journalctl -u etcd --since=-15min | grep -iE 'peer|rejected|tls'
        - If a peer URL is wrong, correct it. This requires quorum.
          $ etcdctl member update MEMBER_ID --peer-urls=https://etcd2:2380
    """),
)
