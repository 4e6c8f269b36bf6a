"""Starting a member: from its data directory to the `ServerComponents` that a server is built from.

Reading order: `bootstrap` (the whole sequence), then its steps: `dirs`, `initial_cluster`, `url_compare`, `join` and
`initial_entries` for a first start; `wal`, `stored_state`, `restored_db`, `old_db`, `stuck_index`, `v2_keys` and
`corruption_check` for a restart; `unapplied` and `repeated_force` for --force-new-cluster. `damage`
classifies the errors, and `damage_record` carries one to the next start.
"""
