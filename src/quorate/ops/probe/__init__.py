"""Collect status and metrics from the members of a cluster, as a client.

Reading order: `access` (credentials and the endpoint of each member), `ports` (TCP and TLS probes), `scrape` (one HTTP
GET), `metrics` (the Prometheus text format), `serving` (whether a member serves), `statuses` and `quorum` (conclusions
from all members together), `auth` (comparing users and roles), `state` (one complete snapshot, for doctor), `members`,
`compare`, `twins` and `cluster` (collecting it), `sampler` and `recorder` (repeated samples, for top and the console),
`clients` and `client_load` (the members' clients and slow requests).
"""
