"""The proxies between clients and a cluster: `etcd gateway` (TCP) and `etcd grpc-proxy`.

Reading order: `tcp` is the whole gateway. For the gRPC proxy, read `settings` and `server` (assembly), `upstream`
(calls to the cluster), then the services: `kv` with `namespace` and `cache`, `watch` with `broadcast`, `lease`,
`cluster`, and `web` (health and metrics).
"""
