"""Errors, lease IDs and bytes, as etcd's programs print them."""

lazy from binascii import hexlify

from quorate import errors
from quorate.errors import RpcError
lazy from quorate.wire import grpc

_KNOWN = frozenset(each.text for each in vars(errors).values() if isinstance(each, RpcError))


def public_text(error: RpcError) -> str:
    """Format an error as etcd's client does: known messages have no "rpc error" prefix."""
    if error.text in _KNOWN or error.text in (grpc.DEADLINE.text, grpc.CANCELED.text):
        return error.text
    return errors.rpc_text(error)


def lease_id(number: int) -> str:
    """Return a lease's id as Go's %016x prints an int64."""
    return f"{number:016x}" if number >= 0 else f"-{-number:015x}"


def hexed(data: bytes) -> bytes:
    """Return bytes as --hex shows them."""
    digits, shown = hexlify(data), bytearray(b"\\x00") * len(data)
    shown[2::4], shown[3::4] = digits[::2], digits[1::2]
    return bytes(shown)
