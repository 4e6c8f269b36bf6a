"""The server's interface to its peers. The package `peer` implements it."""

# ruff: noqa: ARG002 (the base class has no peers and ignores its arguments)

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
    """Sends messages to other members. Nothing here blocks, and delivery is not guaranteed.

    This base class is the transport of a single member without peers.
    """

    def send(self, messages: list[Message]) -> None:
        """Send Raft messages. A snapshot may take long; its outcome is reported through RawNode's report methods."""

    def has_capacity(self, leader_id: int, then: Callable[[], None]) -> bool:
        """Return whether proposals can be sent to the leader now. If not, call `then` once they can.

        Dropped proposals time out, unless the leader changes. A transport that drops nothing can always return True.
        """
        return True

    def obeys_marks(self, leader_id: int) -> bool:
        """Return whether proposals to the leader may be marked. They then reach only a process that obeys marks."""
        return False

    def flush(self) -> None:
        """Send queued messages now instead of at the end of the iteration. This affects only latency."""

    def add_peer(self, member_id: int, urls: list[str]) -> None:
        """Connect to a member."""

    def update_peer(self, member_id: int, urls: list[str]) -> None:
        """Change a member's URLs."""

    def remove_peer(self, member_id: int) -> None:
        """Disconnect from a member."""

    def reset_peers(self, members: dict[int, list[str]]) -> None:
        """Replace the peers with these members, given as URLs by ID. The local member may be included."""

    def removal_reporters(self) -> set[int]:
        """Return the members that have reported this member as removed."""
        return set()

    def active_since_ns(self, member_id: int) -> int:
        """Return the monotonic time since which a member has been connected, or 0 if it is not."""
        return 0

    def active_peers(self) -> int:
        """Return the number of connected peers."""
        return 0

    def server_version(self, member_id: int) -> Version | None:
        """Return the server version that a member last reported, or None if it does not respond."""
        return None

    def runs_quorate(self, member_id: int) -> bool:
        """Return whether a member ran Quorate when it last connected. False if it has never connected."""
        return False

    def renew_lease(
        self, leader_id: int, lease_id: int, limit_ns: int, then: Callable[[int, RpcError | None], None]
    ) -> None:
        """Ask the leader to renew a lease. `then` gets the TTL (0 if the lease does not exist) or an error."""
        then(0, NO_LEADER)

    def lease_time_to_live(
        self,
        leader_id: int,
        lease_id: int,
        keys: bool,
        limit_ns: int,
        then: Callable[[LeaseView | None, RpcError | None], None],
    ) -> None:
        """Ask the leader for a lease, optionally with its keys. `then` gets None if the lease does not exist."""
        then(None, NO_LEADER)

    def promote_member(self, leader_id: int, member_id: int, token: bytes, limit_ns: int, then: Callback) -> None:
        """Ask the leader to promote a learner. `token` is the client's auth token, or b""."""
        then(NO_LEADER)

    def hash_kv(self, member_id: int, rev: int, limit_ns: int, then: Callable[[PeerHash], None]) -> None:
        """Ask a member for its hash of a revision. Corruption checks skip a member that does not respond."""
        then(PeerHash(member_id, "no response"))

    def poll_member(self, member_id: int, poll: bytes, limit_ns: int, then: Callable[[int, bytes], None]) -> None:
        """Send an autopilot poll, which may arrive twice. `then` gets the HTTP status (0 if none) and the body."""
        then(0, b"")
