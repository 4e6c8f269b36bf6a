"""What the simulated clients do. Each module has scripts for a `sim.clients.Client`.

`keys` reads, writes and compacts; `leases` grants and renews; `watchers` watches; `auth` manages users and roles;
`admin` runs maintenance operations; `floods` sends bursts of writes.
"""
