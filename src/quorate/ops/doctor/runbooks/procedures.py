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
        - Remove the member, here `etcd3`. If two of five members are lost, remove both before you add one, because
          upstream etcd up to 3.6.10 refuses to add a member while another one is down.
          $ etcdctl member list -w table
          $ etcdctl member remove MEMBER_ID
        - Add it as a learner, which does not count for quorum, and copy the printed settings to its machine. If the
          command fails with `unhealthy cluster`, a member has been connected for less than 5 seconds or is
          disconnected: wait and retry.
          $ etcdctl member add etcd3 --peer-urls=https://etcd3:2380 --learner | grep ^ETCD_ > joining.txt
          $ scp joining.txt root@etcd3:
        - On `etcd3`, start the member with an empty data directory. If it uses `--wal-dir`, move the files in that
          directory away too.
          $ systemctl stop etcd
          $ if [ -d /var/lib/etcd/member ]; then mv /var/lib/etcd/member /var/lib/etcd.old-$(date +%s); fi
          $ cat joining.txt >> /etc/etcd/etcd.conf
          $ systemctl start --no-block etcd
        - Promote the learner to a voter. Send the request to the leader, and retry until the learner has caught up.
          Check that all members are healthy before you add another one.
          $ etcdctl endpoint status --cluster -w table
          $ ETCDCTL_ENDPOINTS=LEADER_URL etcdctl member promote NEW_MEMBER_ID
          $ etcdctl endpoint health --cluster
    """),
)

RECOVER_QUORUM = Procedure(
    "Recover from quorum loss",
    parse_steps(r"""
        - Use this procedure only if a majority of the voters is permanently lost. Writes that were acknowledged shortly
          before the failure may be missing afterward. If no member has its data directory, follow "Restore a snapshot"
          instead.
        - On every surviving machine, stop the member, copy its data directory, and print the index and term of its last
          Raft log entry. A member that starts without quorum serves no requests, so this must be read from disk.
          $ systemctl stop etcd
          $ cp -a /var/lib/etcd /var/lib/etcd.copy-$(date +%s)
          $ quorate utl verify --data-dir=/var/lib/etcd | grep ^entries
        - Choose the member with the highest term. If several have that term, choose the one with the highest index.
          Keep all other members stopped. If they start with their old data, they can form a second cluster with the
          same ID.
        - On the chosen machine, start the member once with `--force-new-cluster`. It becomes a one-member cluster.
          Remove the setting immediately, because a later start with it would remove all other members again.
          $ systemctl set-environment ETCD_FORCE_NEW_CLUSTER=true
          $ systemctl start etcd
          $ systemctl unset-environment ETCD_FORCE_NEW_CLUSTER
        - Point `ETCDCTL_ENDPOINTS` at that member. Add the others one at a time, with steps 3 to 5 of "Replace a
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
        - Find out what uses the space. If it is live keys rather than history, delete the keys that you do not need.
          Deletes are accepted during a NOSPACE alarm.
          $ quorate du
          $ etcdctl del --prefix /UNNEEDED/PREFIX/
        - Compact to the current revision. This permanently deletes all older revisions, and cancels watches that still
          need them.
          $ revision=$(etcdctl endpoint status -w fields | awk '/^"Revision"/ {print $3; exit}')
          $ etcdctl --command-timeout=10m compact --physical $revision
        - Defragment to shrink the database files. The command handles one member at a time. Each member needs free disk
          space for a copy of its data, and an upstream etcd member serves no requests while it defragments.
          $ etcdctl --command-timeout=10m defrag --cluster
        - Check the database size of every member. If it is still close to the quota, raise `--quota-backend-bytes` on
          all members, for example with `ETCD_QUOTA_BACKEND_BYTES=8589934592`, and restart them one at a time.
          $ etcdctl endpoint status --cluster -w table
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
