"""The node: what one member does with a request, between the services above and the rooms that keep state below.

Reading order: `core` puts the parts together and has the node's life. A write goes through `proposer` (may it?),
`proposals`, `raft_loop` (raft, disk, apply), `apply` and `state_machine`; a read through `reads`, with `read_index`
where it must wait and `responses` where it is long.

    the log        entry, proposals, proposer, raft_loop, leadership, durable_log, timeouts, snapshots,
                   received_snapshot
    the state      apply, apply_*, state_machine, txn, deleted_keys, writes, alarm, quota, permissions
    reads          reads, read_index, ranges, listing, range_stream, responses, encode
    leases         leasing, leaselists, leader_requests
    the cluster    members, versions, transfer, corruption, peerhash, transport
    a start        bootstrap, boot*, join, sameurls, raftnode, parts, config
    all of it      authorizer, compactor, slow, prototext, stats, revision_times
"""
