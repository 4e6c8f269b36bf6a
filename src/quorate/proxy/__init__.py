"""The proxies between clients and a cluster: `etcd gateway` (TCP) and `etcd grpc-proxy`.

Reading order: `tcp` is the whole gateway. For the gRPC proxy, read `settings` and `server` (assembly), `upstream`
(calls to the cluster), then the services: `kv` with `namespace` and `cache`, `watch` with `receiver`, `broadcast` and
`partitions`, `lease`, `cluster`, and `web` (health and metrics).

One rule decides what happens when something fails: a client is never worse off than if it talked to the member.
"""
