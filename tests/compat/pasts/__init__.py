"""Gives a cluster of real, old etcd members a past, and migrates it: `make migrations`.

    old_cluster   the cluster, and what an operator can do to it
    past          draws a history from a seed
    migration     follows the guide, and compares what Quorate serves with what etcd served

A seed fixes the steps, but not the timing of the processes or the IDs of added members. Old versions of etcd break some
clusters by themselves. Such a seed is reported, and not judged.

Two known failures lose neither data nor quorum. A peer URL that only etcd 3.6's memory had returns to its former value
(seed 730268). And a member that has joined a cluster with a stuck index calls its database corrupt, without advising
the restore that helps (seed 730277).

Not covered: TLS, power cuts, requests that old patch releases apply differently, a conversion of v2 keys beside
existing v3 keys, and a learner that stays after etcd has refused its promotion, which later versions of etcd accept
when they replay it.
"""
