"""The protobuf format: the serialized response."""

from typing import Any

from quorate.cli.etcdctl.printers import Printer, write
from quorate.cli.framework.program import BAD_FEATURE, ExitError

# For these kinds etcd's client uses its own types, which embed the header. So only the header is serialized.
FLAT = ("grant", "keep-alive", "time-to-live", "leases")


class ProtobufPrinter(Printer):
    """Prints the serialized response."""

    name = "protobuf"

    def show(self, kind: str, answer: Any, *extra: Any) -> None:  # noqa: ARG002
        """Print the serialized message, without a newline."""
        if kind.startswith("endpoint-"):
            raise self.unsupported()
        if kind == "revoke":
            header = answer.header
            text = (
                f"&ResponseHeader{{ClusterId:{header.cluster_id},MemberId:{header.member_id},"
                f"Revision:{header.revision},RaftTerm:{header.raft_term},}}"
            )
            raise ExitError(BAD_FEATURE, f"marshal unsupported for type clientv3.LeaseRevokeResponse ({{{text}}})")
        if kind in FLAT:
            answer = answer.header
        elif kind == "watch":
            for name in ("watch_id", "cancel_reason", "fragment"):
                answer.ClearField(name)
        write(answer.SerializeToString())
