"""What etcd's Go client experiences when members restart, or the leader changes or fails (`make bench-failover`)."""
