"""A load generator for any etcd, with the flags and reports of upstream's tools/benchmark.

Reading order: `commands` (declarations), `main` (`quorate-benchmark`), `subcommand` (`quorate benchmark`), `context`,
`report`, `pool` (connections), `load` (closed loops and rate limits), then the benchmarks: `unary` (put, range,
txn-put, txn-mixed, lease-keepalive), `watch` and `stm`.

Not implemented: `mvcc`, which runs etcd's storage inside the tool without a server, and `range --stream`.
"""
