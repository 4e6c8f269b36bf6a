"""`etcd --autopilot`: the leader defragments, compacts, disarms NOSPACE, promotes learners, and hands over if slow.

See docs/concepts/autopilot.md.

Reading order:

    policy      the thresholds, as pure functions of a member's report
    journal     the actions and warnings: log lines, counters, and the lists that clients can query
    meter       measures this member's stalls and fsyncs
    fitness     decides when a slow leader hands over, as a pure state machine
    agent       every member's side: reports its state, and defragments on command
    poll        the leader's side: one round of requests to all members
    defrag      chooses the next member to defragment, and follows the outcome
    space       the quota warnings, and compaction
    alarms      disarms NOSPACE
    leadership  moves leadership when `fitness` says so
    driver      runs the rounds, and promotes learners
"""
