"""Raft, as a member runs it; its log lines come under the name "raft", as in etcd."""

from __future__ import annotations

from typing import Final

from quorate.interfaces import Log, Loop
from quorate.raft.core import Config
from quorate.raft.logger import ERROR, INFO, WARN, Logger
from quorate.raft.node import RawNode
from quorate.raft.storage import MemoryStorage
from quorate.server.shared.config import ServerConfig

MAX_MESSAGE_BYTES: Final = 512 * 1024
MAX_COMMITTED_BYTES: Final = (
    16 << 20
)  # of entries to be applied: a Ready may wait for a slow disk, and so would the next ones
MAX_INFLIGHT_MESSAGES: Final = 512
# Less than a stream to a peer holds: what is dropped there is sent anew, and a slow link would carry nothing else.
MAX_INFLIGHT_BYTES: Final = 32 << 20

_CALLER: Final = "etcdserver/zap_raft.go"


class _RaftLogger(Logger):
    """Passes raft's lines on."""

    def __init__(self, log: Log) -> None:
        super().__init__(INFO)
        self._log = log

    def write(self, level: int, text: str) -> None:
        say = self._log.error if level >= ERROR else self._log.warn if level >= WARN else self._log.info
        say(_CALLER, text, logger="raft")


def make_raft(loop: Loop, log: Log, config: ServerConfig, member_id: int, storage: MemoryStorage) -> RawNode:
    """Make raft over a storage; it delivers every entry behind the storage's snapshot."""
    raft_config = Config(
        member_id,
        storage,
        lambda limit: loop.random_bits(32) % limit,
        election_tick=config.election_ticks,
        heartbeat_tick=1,
        applied=storage.snapshot().index,
        max_size_per_msg=MAX_MESSAGE_BYTES,
        max_committed_size_per_ready=MAX_COMMITTED_BYTES,
        # Twice: a turn's own requests are taken all or none, and are refused one by one before (Proposer._overloaded).
        max_uncommitted_size=2 * config.budgets().proposals.limit,
        max_inflight_msgs=MAX_INFLIGHT_MESSAGES,
        max_inflight_bytes=MAX_INFLIGHT_BYTES,
        check_quorum=True,
        pre_vote=config.pre_vote,
        logger=_RaftLogger(log),
    )
    return RawNode(raft_config)
