"""Small modules that every package may use.

- Formats: `units` (durations and sizes), `gotext` with `goescape` (Go's text formats),
  `protowire` (protobuf encoding), `promotion_mark` (in member IDs).
- Go's exact results, where they become replicated state: `gobase64`, `gosort`.
- Storage: `fsync`, `snapshot_file` (digest and compression), `fragmentation` (when to defragment), `comparison`
  (whether members have the same data).
- Network: `addresses`, `urls`, `dns` with `resolv_conf`, `http_proxy`, `tls_errors`.
- Settings and metrics: `flag` (declares a setting), `small_file`, `start_error`, `histogram`, `backup_status`.
- Logging: `throttle`, `bugs` (the record of an internal error), `child_bugs` (the same in a child process).
"""
