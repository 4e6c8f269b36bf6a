"""The callbacks through which streams and pipelines report to their peer."""

from mypy_extensions import mypyc_attr

from quorate.membership.version import Version
from quorate.raft.types import Message


@mypyc_attr(allow_interpreted_subclasses=True)
class Owner:
    """The peer that streams and a pipeline belong to."""

    def url(self) -> str:
        """Return the URL to dial."""
        raise NotImplementedError

    def received(self, messages: list[Message], size: int) -> None:
        """Handle received messages, which took `size` bytes on the wire."""
        raise NotImplementedError

    def reported_history(self, history: str) -> None:
        """Note the history ID that applies to what a stream delivers next."""

    def reader_up(self, kind: int, version: Version) -> None:
        """A reader has established its stream to a member that runs `version`."""
        raise NotImplementedError

    def reader_down(self, kind: int, url: str, reason: str) -> None:
        """A reader has lost its stream, or failed to open it."""
        raise NotImplementedError

    def writer_down(self, kind: int, reason: str) -> None:
        """A writer has lost its stream."""
        raise NotImplementedError

    def drained(self) -> None:
        """Some data queued in a stream or the pipeline has been sent."""
        raise NotImplementedError

    def posted(self, url: str, size: int) -> None:
        """A message was delivered by POST."""
        raise NotImplementedError

    def post_failed(self, url: str, reason: str) -> None:
        """A POST failed."""
        raise NotImplementedError

    def in_other_cluster(self, cluster: str) -> None:
        """The peer rejected this member because the peer belongs to another cluster."""
        raise NotImplementedError

    def removed(self) -> None:
        """The peer reports that this member has been removed from the cluster."""
        raise NotImplementedError
