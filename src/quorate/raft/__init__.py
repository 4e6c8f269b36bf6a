"""The Raft state machine. It is deterministic and does no I/O: messages and ticks go in, a `Ready` comes out.

Reading order:

- `node`: the interface for callers (`RawNode`, `Ready`)
- `types`, `codec`, `describe`: entries, messages and configurations, their encoding, and their text form
- `logger`: log output
- `storage`, `log`: the durable part of the Raft log, and the whole log including its unstable tail
- `quorum`, `tracker`, `confchange`: vote counting, each peer's progress, and configuration changes
- `read_only`: the ReadIndex queue
- `core`: one member's state
- `election`, `follower`, `candidate`, `replication`, `leader`: the message handlers
- `thrift`: the messages that are omitted or deferred, unlike in etcd-io/raft
- `step`: term checks, dispatch to the handlers, and ticks

"Paper" refers to the Raft paper by Ongaro and Ousterhout, and "thesis" to Ongaro's dissertation.
"""
