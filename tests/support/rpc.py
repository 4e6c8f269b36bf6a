"""An independent gRPC client (grpcio) for Quorate and upstream etcd. Methods are named like "KV/Put"."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import grpc
from google.protobuf.message_factory import GetMessageClass

from quorate.proto import rpc_pb2 as pb

ALL_SIZES = ("grpc.max_receive_message_length", -1)


def parts(method: str) -> tuple[str, Any, Any]:
    """Return a method's path, how its requests are encoded, and how its responses are read."""
    service, _, name = method.partition("/")
    answer = GetMessageClass(pb.DESCRIPTOR.services_by_name[service].methods_by_name[name].output_type)
    return f"/etcdserverpb.{method}", lambda message: message.SerializeToString(), answer.FromString


def unary(channel: grpc.Channel, method: str) -> Any:
    """Return a method with one request and one response, to be called as grpcio has it."""
    return channel.unary_unary(*parts(method))


class Client:
    """One member's services."""

    def __init__(self, endpoint: str, options: Sequence[tuple[str, int]] = ()) -> None:
        self.channel = grpc.insecure_channel(endpoint, [ALL_SIZES, *options])

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.channel.close()

    def call(self, method: str, request: Any, timeout: float = 10, **how: Any) -> Any:
        """Make a unary call. Raises grpc.RpcError."""
        return unary(self.channel, method)(request, timeout=timeout, **how)
