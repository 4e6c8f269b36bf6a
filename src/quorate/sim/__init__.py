"""A deterministic simulator: unmodified members run in one process with a virtual clock, network and disk.

The seed determines the configuration, the faults and the clients' requests. The same seed gives the same run, event for
event, and therefore the same trace hash.

    python -m quorate.sim --seed 7            run one seed; print a summary, or the failure and the last events
    python -m quorate.sim --seeds 1..1000     run many seeds on all cores (--jobs) and print totals
    python -m quorate.sim --minutes 10        run seeds for ten minutes

A run has three phases:

- Faults are injected. The "quiet" fault pauses the workload and requires all members to converge.
- A random quorum is healed and must make progress without the other members (liveness).
- All members are healed, the workload stops, and some runs slow the disks down. Then the history is checked (safety).

Every fourth seed runs with autopilot, and two in three with authentication. Clients then use simple tokens, JWT or
certificate names, while users, roles and permissions change under load and one follower after another lags. Many reads
and renewals go to the member that lags most. Transactions nest, and puts use `ignore_value` and `ignore_lease`. Each
process has its own small thresholds, so 20 keys take the code paths of millions, and some have a memory limit of a few
megabytes.

A member's state is compared with the model's after each start and snapshot, after a sample of the batches, and whenever
the cluster has converged. Revisions are compared after every batch. The model does not check whether a read or a
renewal was permitted; the comparisons with upstream etcd cover that. HTTP/2, TLS and the JSON gateway do not run.

Reading order:

- `clock`, `durable_image`, `disk`, `network`: virtual time, storage and links
- `plan`, `tuning`: the settings derived from the seed, and each process's thresholds
- `history`, `model`, `auth_model`, `membership`: what clients saw, and reference models of etcd's rules
- `environment`: the state that all of the above share
- `node`, `state`, `observer`, `world`: a member's process, the checks of its state, and the set of all members
- `calls`, `wires`, `messages`: client RPCs, peer connections, and lossy delivery of single Raft messages
- `boot`: starting a member in a process
- `clients`, `workload`: clients, and what they do
- `faults`, `operators`, `convergence`: fault injection, membership changes, and convergence checks
- `checks`: the checks of a finished run, and of liveness on slow disks
- `run`, `__main__`: the phases of one seed, and the command line
- `disk_loss`: a second scenario, in which members lose their disks
- `harm`: a third scenario, which compares what clients get with and without Quorate's additions
"""
