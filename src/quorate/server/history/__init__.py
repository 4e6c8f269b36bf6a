"""Keeps a member apart from peers that have its cluster ID, but other data. See docs/concepts/self-repair.md.

Reading order: `evidence` has the decisions as pure functions, `guard` applies them to a running member, `id_file`
stores the history ID, and `old_database` keeps a copy of the database before a doubtful snapshot replaces it.
`newcomer` keeps a member that has lost its data from voting, with `fellow_file`.
`quarantine` stores other findings that keep a member out.
"""
