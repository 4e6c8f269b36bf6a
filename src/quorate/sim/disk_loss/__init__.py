"""The disk-loss scenario: members lose their disks at any moment, with and without --auto-membership.
In every third seed, volumes are damaged, reverted, copied or moved instead.

    python -m quorate.sim --scenario disk-loss --seeds 1..1000

A run can have several clusters and histories, so it has its own checks instead of the observer and the model.

Reading order: `plan` (the seed's settings), `ledger` (what each disk holds, and the safety checks), `site` (the state
that machines share), `archive` (backups), `machine` (a member's process), `repair` (the operator, and the liveness
check), `run` (the faults and the phases), `files` and `volume_run` (the same for bad volumes).
"""
