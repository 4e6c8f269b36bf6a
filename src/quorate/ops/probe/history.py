"""Ask a member for its history ID, and for the peers that have another one. See docs/concepts/self-repair.md."""

from quorate.client import methods
from quorate.client.aio import Client
from quorate.client.errors import EtcdError
from quorate.errors import UNIMPLEMENTED
from quorate.proto.insight_pb2 import HistoryRequest, HistoryResponse


async def ask_history(client: Client) -> HistoryResponse:
    """Return the member's response, or an empty one if the server has no such method. Raises EtcdError."""
    try:
        return await client.channel.unary(methods.HISTORY, HistoryRequest())
    except EtcdError as error:
        if error.code != UNIMPLEMENTED:
            raise
    return HistoryResponse()
