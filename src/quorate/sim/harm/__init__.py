"""A search for harm: requests that fail only because of what Quorate adds to etcd.

    python -m quorate.sim --scenario harm --seeds 1..100

A seed draws a cluster, its data, its clients, and an event such as an outage. It runs twice: plain, which means without
fair admission, autopilot and prefix limits, and with all three, as in `deploy/kubernetes`. Members have their default
timeouts. Links and disks are slow, so that a few thousand requests saturate them.

The plain run is still Quorate, so a fault that both runs share is not found. Nor is one that depends on CPU time,
HTTP/2 flow control, authentication, watches or backups. The other scenarios check that responses are right.

Reading order: `plan` (what a seed draws), `clients`, `run` (one of the two runs), `verdict` (the rule and its
exceptions).
"""
