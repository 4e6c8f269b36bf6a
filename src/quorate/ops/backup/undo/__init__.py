"""Undo: make some keys of a running cluster equal to what they were at an earlier revision.

Reading order: `sorter` (sorting on disk), `source` (the earlier state, from the cluster, an archive or a file),
`file_check` (whether a file fits the cluster), `plan` (the difference), `apply` (writing it), `deleted` (the plan for
--before-delete), `revert` (the plan for --only-revisions), `imports` (the plans for `quorate import`).

The plan contains every value that will be written, so a compaction after planning does not affect it.
"""
