"""The clients' history: operations with their times and outcomes, and the responses that each watcher received."""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import count

from google.protobuf.message import Message

from quorate.errors import RpcError
from quorate.proto.kv_pb2 import Event
from quorate.proto.rpc_pb2 import WatchCreateRequest


@dataclass(eq=False)
class Op:
    """One call. Without response and error its outcome is unknown; most errors leave it unknown too."""

    client: str
    node: str
    request: Message
    invoked_ns: int
    returned_ns: int = 0  # 0: still in flight
    response: Message | None = None
    error: RpcError | None = None
    then: Callable[[], None] | None = None

    @property
    def done(self) -> bool:
        return self.returned_ns != 0

    @property
    def rev(self) -> int:
        assert self.response is not None
        return int(self.response.header.revision)  # type: ignore[attr-defined]

    def __repr__(self) -> str:
        outcome = "pending" if not self.done else str(self.error or _short(self.response))
        times = f"{self.invoked_ns / 1e9:.6f}..{self.returned_ns / 1e9:.6f}"
        return f"{times} {self.client}@{self.node} {self.request.DESCRIPTOR.name} {_short(self.request)} -> {outcome}"


def _short(message: Message | None) -> str:
    text = " ".join(str(message).split())
    return text if len(text) < 300 else text[:300] + "..."


@dataclass
class Write:
    """A write's way through a member's admission. `arrived` and `left` are from `ClientRecords.steps`."""

    client: str
    size: int
    arrived: int
    left: float  # when it was admitted or failed; infinite while it waits
    succeeded: bool = False
    arrived_ns: int = 0  # these three are set only if it has waited
    left_ns: int = 0
    deadline_ns: int = 0

    @property
    def waited(self) -> bool:
        return self.left > self.arrived


@dataclass
class Received:
    """One watch response: events, or a progress notification if there are none."""

    rev: int
    events: list[Event]
    when_ns: int


class Watched:
    """One watcher, from its creation to the end of its stream."""

    def __init__(self, client: str, node: str, request: WatchCreateRequest) -> None:
        self.client = client
        self.node = node
        self.request = request
        self.start_rev = request.start_revision  # the first revision that it should receive; 0 until known
        self.received: list[Received] = []
        self.compacted = 0  # the compaction that ended it
        self.compacted_ns = 0
        self.alive = True

    def next_rev(self) -> int:
        """Return the revision at which a client resumes this watch: the one after the last header."""
        return self.received[-1].rev + 1 if self.received else self.start_rev

    def __repr__(self) -> str:
        return f"watch of {self.client}@{self.node} {_short(self.request)}"


class ClientRecords:
    """Everything that clients did and saw."""

    def __init__(self) -> None:
        self.ops: list[Op] = []
        self.writes: dict[tuple[str, int], list[Write]] = {}  # by member and start: all puts, and all that waited
        self.steps = count(1)  # orders the events of one instant too
        self.watches: list[Watched] = []
        self.snapshots: list[tuple[str, bytes]] = []  # (member, database), saved by clients
        self.hashes: dict[tuple[int, int], tuple[int, str]] = {}  # by revision and compaction: hash, first member
        self.problems: list[str] = []  # problems detected during the run

    def writes_that_waited(self) -> int:
        return sum(write.waited for writes in self.writes.values() for write in writes)
