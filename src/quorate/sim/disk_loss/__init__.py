"""The disk-loss scenario: members lose their disks at any moment, with and without --auto-membership.
In every third seed, volumes are damaged, reverted, copied or moved instead. In every tenth, a restore without member
flags makes twins.

    python -m quorate.sim --scenario disk-loss --seeds 1..1000

Any subset of the disks is emptied under a light write load, also during a bootstrap, a join or a restore. Runs add
crashes, pauses, partitions, late DNS, growth to three and five members, removals, stale requests to join, and a
leftover --force-new-cluster. Those with bad volumes have power cuts during the repairs, and autopilot unless it is
turned off. A third of the seeds run without --auto-membership; `manual` describes their faults and checks. The last
line of the output says how often each situation was reached.

A run can have several clusters and histories, so it has its own checks instead of the observer and the model:

- No healthy member is refused or removed. No member's keys are overwritten by, or mixed with, those of another history.
- With --auto-membership, one ID never names two clusters or two disks. No acknowledged write is lost while a quorum
  keeps its disks. No empty cluster is founded while a member has data or the archive has a backup. A removed member
  stays out. After the faults, every member becomes a voter again.
- With bad volumes, no repair deletes or changes a file, or moves one before the ID is removed. Different data is
  reported, and a diverged member keeps its data. With one bad volume of three or more, no healthy member is stopped or
  replaced, and the cluster becomes whole unless it reports a copy or a difference.
- If a bit flips in the database of a stopped or running member, no client gets a wrong answer. The member stops at the
  latest when a client reads that page, and is then replaced like any damaged member.
- Twins never all yield. One that has taken a write or has a peer never yields, and one that yields keeps its files and
  stays out. Twins that go on serving report each other. Without other faults, only one of them takes writes.

Limits:

- A reverted member, a member with a cut WAL, and a copy whose original is silent can lose writes or fork the log with
  their votes. The scenario counts that too.
- The archive is one database that `snapshot restore` installs. The backup agent, TLS and authentication do not run.
- With --auto-membership, every start gets the current --initial-cluster. No member has --wal-dir.

Reading order: `plan` (the seed's settings), `ledger` (what each disk holds, and the safety checks), `site` (the state
that machines share), `archive` (backups), `machine` (a member's process), `repair` (the operator, and the liveness
check), `run` (the faults and the phases), `files`, `readers` and `volume_run` (the same for bad volumes),
`twin_run`, and `manual`.
"""
