"""Writes protobuf's varint fields into a buffer, for encoders that run once per write.

Compiled, this allocates nothing. `protowire.varint` reads tables instead, which a busy member rarely finds in the CPU's
cache. This module is separate because the client does not depend on librt.
"""

from librt.strings import BytesWriter


def write_varint_field(out: BytesWriter, tag: int, value: int) -> None:
    """Append a tag of one byte, and the field's value or length: an unsigned integer below 2**64, or an int64."""
    out.append(tag)
    if value < 0:
        value += 1 << 64
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
