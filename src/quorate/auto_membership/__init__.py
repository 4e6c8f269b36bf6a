"""--auto-membership: members form, join and repair their cluster without an operator. See docs/concepts/membership.md.

Reading order: `report` (what members tell each other), `state` (what a member remembers), `decisions` and `addresses`
(every rule), then the drivers: `startup` before Raft runs, and `presence`, `twins` and `admission` while it runs.
`startup` waits in `rounds`, and leaves an empty member to `empty`, and one whose data must not be used to `repair`.
`calls` has the HTTP requests, `damaged_files` moves files aside, and `writes` reads the Raft log for `twins`.

These change no membership, and so run without the setting too: the check for copies in `presence`, `twins`,
`force_flag`, and `inquiry` with its rules in `survivors`.
Nothing here does I/O of its own, so the simulator runs all of it.
"""
