"""Runs a member on the operating system: the event loop, sockets, threads and files.

Reading order:

- I/O interfaces: `loop` (event loop, worker threads, fatal errors), `steps` (callback durations), `disk`, `log`.
- Network: `sockets` (one connection), `bind`, `listen` (one listener), `listeners` (all of a member's), `peers`
  (outgoing connections), `transports`, `lookups` (DNS), `security` and `tls`.
- Start: `settings`, `boot`, `domain` (SRV discovery), `remote_peers`, `startup`.
- The member: `member` runs a `quorate.member.assembly` on `host`, and `handlers` builds its HTTP endpoints.
- Running it: `process` with `signals` for the `etcd` command, `embedded` for a thread.
- Child processes: `child` (supervision), `console`, `backup` (the backup agent).
- Observability: `usage` (process metrics), `file_metrics` (volumes and certificates), `profile` (/debug/pprof),
  `tracing` (OpenTelemetry), `audit`.
"""
