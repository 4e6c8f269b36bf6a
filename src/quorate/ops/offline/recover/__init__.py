"""`quorate recover`: turns the best surviving data directory of a cluster without quorum into a one-member cluster.

Reading order:

    survivor    what a stopped member's files say about its Raft log and its cluster
    salvage     the latest state that its files still hold, if they are damaged; `database_only` finds what it lacks
    loss        the records that a damaged database has lost, and their keys; `rewrite` copies the others
    contents    its revision, keys and alarms, and the samples that identify its history
    report      the same as JSON, for comparing survivors on different machines
    plan        which survivor is used, and whether writes may be lost
    replay      applies the whole log, committed or not, to a copy of the database
    install     keeps a copy of the directory, and atomically replaces its state

`snapshot_file` uses `loss` and `rewrite` for a damaged snapshot instead of a data directory.

The member and the cluster keep their IDs. The other members count as removed, so one that starts with its old data is
told so and exits. The exception is a single survivor whose database is only old: it is replayed, and the member stays
in its cluster.
"""
