"""The .proto files for etcd's public and internal messages, and the modules generated from them.

Reading order: kv.proto (stored keys and events), rpc.proto (the public API), raft_internal.proto (Raft log entries),
raft.proto, wal.proto and snap.proto (on-disk formats), membership.proto, lease.proto, v3lock.proto, v3election.proto,
insight.proto (Quorate's diagnostics API). `pool` holds the descriptor pool, and `fields` hides differences between
protobuf versions. `tools/gen_proto.py` regenerates the *_pb2 modules; `make lint` fails when they are stale.
"""

lazy from typing import Final

from quorate.sched import limits

TIMES_OF_MAX: Final = limits.TIMES_OF_MAX
"""Maximum number of revisions in a TimesOfRequest."""

LEVEL_NAME_MAX: Final = 1024
"""Maximum length of a Level's name in bytes. Deeper prefixes are counted in the level above."""
