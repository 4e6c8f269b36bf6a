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
"""
