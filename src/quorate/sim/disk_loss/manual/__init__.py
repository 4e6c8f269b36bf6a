"""The runs of the disk-loss scenario without --auto-membership: members have only etcd's flags, and keep them.

    python -m quorate.sim --scenario manual-membership --seeds 1..1000

A cluster is founded with one list for all members, or as kubeadm does it. Disks are emptied, also during membership
changes, and stale members return and leave again. Most seeds begin with a sequence that has broken a simpler rule.
The checks use what the simulator knows about each disk, and never a member's reports or history ID:

- An emptied member neither votes nor acknowledges entries in the history that it has forgotten, unless it rejoins its
  only fellow voter. No history loses a committed entry, and no member's keys are overwritten by another history.
- An empty cluster stops serving beside a voter with its data, if the rules say so. No other cluster with a leader
  refuses requests, and a restored one never does. A paused cluster still lists and removes members.
- A member that has acknowledged entries always starts again, unless it is a sole founder beside its old cluster.
- After the faults, `member replace` and `recover` make the cluster whole. The operator uses them only where a disk or
  the quorum is lost, so a late founder, a new member and the second of two voters must join without them.

These limits are exempt and counted:

- An emptied member counts as new if no peer that answers has seen it start. It may then fork its history.
- An empty cluster keeps serving if no rule stops it.
- An empty founder that starts before any peer has data can follow a cluster that was restored with the same IDs, and
  then lacks the snapshot's keys. The scenario empties it again.

No peer is upstream etcd. A probe before the start takes no time, and a start that would wait fails and is repeated.

Reading order: `histories` (what each disk holds, and the safety checks), `machine` (a process and its flags),
`newcomers` (which emptied members may take part), `stops` (which clusters must or may stop), `operator`, `run` (the
random faults and the phases), and `sequences`.
"""
