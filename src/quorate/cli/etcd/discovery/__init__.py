"""Discovery services, through which the members of a new cluster find each other.

`settings` selects the service. `v3` uses a running etcd cluster through the client library. `v2` uses a server with the
v2 API, such as discovery.etcd.io.
"""
