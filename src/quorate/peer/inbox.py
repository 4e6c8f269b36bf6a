"""Check Raft messages that arrive by POST, alone or with a snapshot, pass them to Raft, and respond.

A message from a removed member is rejected with 403, which makes the sender exit. Any other rejection is a 500.
"""

from mypy_extensions import mypyc_attr

from quorate.base.gotext import to_json
from quorate.interfaces import Log
from quorate.membership.member import hex_id
from quorate.peer.network import Network
from quorate.peer.versions import CLUSTER_ID, FROM_REMOVED, OTHER_HISTORY
from quorate.raft.types import Message
from quorate.wire.web import Field, HttpReply


@mypyc_attr(allow_interpreted_subclasses=True)
class Inbox:
    """Handles a posted message. In its methods, `database` is true if a database came with the message."""

    def __init__(self, network: Network, log: Log, history: str) -> None:
        """`history` is the history ID in the request."""
        self._history = history
        self._network = network
        self._log = log
        self._cluster: Field = (CLUSTER_ID, network.identity.cluster_text)

    def check(self, message: Message, database: bool) -> tuple[int, str]:
        """Return (204, "") if Raft may process the message, or else the status and text of the error."""
        self._network.reported_history(message.frm, self._history)
        refusal = self._network.refusal(message, database)
        if not refusal:
            return 204, ""
        if refusal != OTHER_HISTORY:  # that is logged once for each peer
            fields = {"remote-peer-id": hex_id(message.frm), "error": refusal}
            self._log.warn("rafthttp/http.go", "failed to process Raft message", **fields)
        if refusal == FROM_REMOVED:
            return 403, refusal
        return 500, f"failed to process raft message ({refusal})"

    def process(self, message: Message, database: bool) -> tuple[int, str]:
        """Pass a message to Raft if `check` accepts it. Return the result of the check."""
        status, text = self.check(message, database)
        if status == 204:
            self._network.deliver(message)
        return status, text

    def respond(self, reply: HttpReply, status: int, text: str) -> None:
        """Send the result. A 403 has a JSON body, as in etcd."""
        if status == 204:
            reply.respond(204, [self._cluster], b"")
        elif status == 403:
            body = to_json({"message": text}).encode()
            reply.respond(403, [(b"content-type", b"application/json"), self._cluster], body)
        else:
            reply.error(status, text, [self._cluster])
