"""Configuration, types and interfaces that the other subpackages of `server` share.

Reading order: `config` and `components` (what a server is built from); `state` (whether it serves); `entry` and
`encode` (the formats of entries and responses); `transport` with `peer_hash` and `lease_lists` (the interface to
peers); `response_queue`, `alarm`, `timeouts`, `stats`.
"""
