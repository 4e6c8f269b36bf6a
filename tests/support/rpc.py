"""An independent gRPC client (grpcio) for Quorate and upstream etcd. Methods are named like "KV/Put"."""

from collections.abc import Sequence
from typing import Any

import grpc
from google.protobuf.message_factory import GetMessageClass

from quorate.proto import rpc_pb2 as pb

UNLIMITED_RESPONSE_SIZE = ("grpc.max_receive_message_length", -1)


def parts(method: str) -> tuple[str, Any, Any]:
    """Return a method's path, its request serializer and its response deserializer."""
    service, _, name = method.partition("/")
    response = GetMessageClass(pb.DESCRIPTOR.services_by_name[service].methods_by_name[name].output_type)
    return f"/etcdserverpb.{method}", lambda message: message.SerializeToString(), response.FromString


def unary(channel: grpc.Channel, method: str) -> Any:
    """Return grpcio's callable for a unary method."""
    return channel.unary_unary(*parts(method))


class Client:
    """A gRPC connection to one member."""

    def __init__(self, endpoint: str, options: Sequence[tuple[str, int]] = ()) -> None:
        self.channel = grpc.insecure_channel(endpoint, [UNLIMITED_RESPONSE_SIZE, *options])

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.channel.close()

    def call(self, method: str, request: Any, timeout: float = 10, **options: Any) -> Any:
        """Make a unary call. Raises grpc.RpcError."""
        return unary(self.channel, method)(request, timeout=timeout, **options)
