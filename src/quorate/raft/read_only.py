"""ReadIndex: a leader responds with its commit index after confirming that it is still the leader (thesis 6.4).

Requests wait in a queue and are numbered from 1. Every heartbeat carries the number of the newest request as eight
little-endian bytes, and followers echo it. When a quorum, counting the leader, has echoed number n, all requests up to
n are confirmed, because the leader was still in office after they arrived. So one heartbeat round confirms any number
of reads. Members with etcd-io/raft before 3.7 use other contexts in their own heartbeats, but echo these unchanged.

A stamp is queued like a request, just before a round of heartbeats. It is a number of the caller, usually the time.
Once it is confirmed, the caller knows that no newer leader existed when it chose that number.
"""

from quorate.raft.quorum import joint_committed
from quorate.raft.tracker import Configuration
from quorate.raft.types import Message


class ReadState:
    """A read that may be answered once the state machine has applied `index`."""

    def __init__(self, index: int, context: bytes) -> None:
        self.index: int = index
        self.context: bytes = context


class ReadRequest:
    """A MsgReadIndex that waits for its confirmation, with the commit index when it came."""

    def __init__(self, message: Message, index: int) -> None:
        self.message: Message = message
        self.index: int = index


class ReadOnly:
    """The reads and stamps that a leader has not confirmed yet."""

    def __init__(self) -> None:
        self._waiting: list[ReadRequest | int] = []
        self.confirmed_stamp = 0
        self._confirmed = 0
        self._acks: dict[int, int] = {}
        self.quickest: list[int] = []
        """The quorum that confirmed the latest requests."""

    def add(self, message: Message, commit: int) -> None:
        self._waiting.append(ReadRequest(message, commit))

    def add_stamp(self, stamp: int, leader: int) -> None:
        self._waiting.append(stamp)
        self._acks[leader] = self.newest()

    def newest(self) -> int:
        """Return the number of the newest request."""
        return self._confirmed + len(self._waiting)

    def heartbeat_context(self) -> bytes | None:
        """Return the context that confirms all waiting requests; None when there are none."""
        if not self._waiting:
            return None
        return self.newest().to_bytes(8, "little")

    def acknowledge(self, member: int, context: bytes) -> None:
        """Record an echoed context. Contexts that this leader cannot have sent are ignored."""
        if len(context) == 8:
            number = int.from_bytes(context, "little")
            if self._acks.get(member, 0) < number <= self.newest():
                self._acks[member] = number

    def advance(self, config: Configuration) -> list[ReadRequest]:
        """Return the requests that a quorum has confirmed, oldest first, and forget them."""
        acks = self._acks
        number = joint_committed(
            [acks.get(voter, 0) for voter in config.voters], [acks.get(voter, 0) for voter in config.outgoing]
        )
        count = min(number, self.newest()) - self._confirmed
        if count <= 0:
            return []
        confirmed: list[ReadRequest] = []
        for each in self._waiting[:count]:
            if isinstance(each, ReadRequest):
                confirmed.append(each)
            else:
                self.confirmed_stamp = each
        del self._waiting[:count]
        self._confirmed += count
        self.quickest = [voter for voter in config.voters if acks.get(voter, 0) >= self._confirmed]
        return confirmed
