"""What the node needs of the network to its peers, which `peer` implements."""

# ruff: noqa: ARG002 (a network without members has no use for what it is told)

from __future__ import annotations

from collections.abc import Callable

from mypy_extensions import mypyc_attr

from quorate.errors import NO_LEADER, RpcError
from quorate.interfaces import Callback
from quorate.membership.version import Version
from quorate.raft.types import Message
from quorate.server.shared.lease_lists import LeaseView
from quorate.server.shared.peer_hash import PeerHash


@mypyc_attr(allow_interpreted_subclasses=True)
class Transport:
    """Messages to other members. Nothing here blocks; nothing is promised to arrive.

    As it stands, this is the network of a single member: there is nobody.
    """

    def send(self, messages: list[Message]) -> None:
        """Send raft messages. Snapshots may take their time; report their fate with RawNode's report methods."""

    def has_capacity(self, leader_id: int, then: Callable[[], None]) -> bool:
        """Tell whether proposals to the leader find room; if not, call `then` as soon as they may. Nobody repeats them.

        To say yes is right where nothing is dropped for want of room.
        """
        return True

    def flush(self) -> None:
        """Put what was sent on the wire now, and not at the end of the turn. To do nothing is right, only slower."""

    def add_peer(self, member_id: int, urls: list[str]) -> None:
        """Begin to talk to a member."""

    def update_peer(self, member_id: int, urls: list[str]) -> None:
        """A member has other URLs."""

    def remove_peer(self, member_id: int) -> None:
        """Stop talking to a member."""

    def reset_peers(self, members: dict[int, list[str]]) -> None:
        """Talk to exactly these members, by id, at these URLs; this member itself may be among them."""

    def disowned_by(self) -> set[int]:
        """Return the members that have said that we are not in the cluster any more."""
        return set()

    def active_since_ns(self, member_id: int) -> int:
        """Return since when the connection to a member stands (monotonic), 0 when it does not."""
        return 0

    def active_peers(self) -> int:
        """Return how many other members we are in touch with."""
        return 0

    def server_version(self, member_id: int) -> Version | None:
        """Return the server version that a member last told, None when it does not answer."""
        return None

    def renew_lease(
        self, leader_id: int, lease_id: int, limit_ns: int, then: Callable[[int, RpcError | None], None]
    ) -> None:
        """Ask the leader to renew a lease: its TTL, 0 when there is no such lease, or the error."""
        then(0, NO_LEADER)

    def lease_time_to_live(
        self,
        leader_id: int,
        lease_id: int,
        keys: bool,
        limit_ns: int,
        then: Callable[[LeaseView | None, RpcError | None], None],
    ) -> None:
        """Ask the leader about a lease, with its keys or without (None: there is none)."""
        then(None, NO_LEADER)

    def promote_member(self, leader_id: int, member_id: int, token: bytes, limit_ns: int, then: Callback) -> None:
        """Ask the leader to promote a learner, for whom this token (b"": none) stands."""
        then(NO_LEADER)

    def hash_kv(self, member_id: int, rev: int, limit_ns: int, then: Callable[[PeerHash], None]) -> None:
        """Ask a member for its hash of a revision. To have no answer is right: a check passes that member over."""
        then(PeerHash(member_id, "no response"))
