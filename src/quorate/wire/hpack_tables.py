"""The constants of HPACK: the static table and the Huffman code (RFC 7541, appendices A and B)."""

from quorate._typing import Final

STATIC_TABLE: Final[list[tuple[bytes, bytes]]] = [
    (b":authority", b""), (b":method", b"GET"), (b":method", b"POST"), (b":path", b"/"), (b":path", b"/index.html"),
    (b":scheme", b"http"), (b":scheme", b"https"), (b":status", b"200"), (b":status", b"204"), (b":status", b"206"),
    (b":status", b"304"), (b":status", b"400"), (b":status", b"404"), (b":status", b"500"), (b"accept-charset", b""),
    (b"accept-encoding", b"gzip, deflate"), (b"accept-language", b""), (b"accept-ranges", b""), (b"accept", b""),
    (b"access-control-allow-origin", b""), (b"age", b""), (b"allow", b""), (b"authorization", b""),
    (b"cache-control", b""), (b"content-disposition", b""), (b"content-encoding", b""), (b"content-language", b""),
    (b"content-length", b""), (b"content-location", b""), (b"content-range", b""), (b"content-type", b""),
    (b"cookie", b""), (b"date", b""), (b"etag", b""), (b"expect", b""), (b"expires", b""), (b"from", b""),
    (b"host", b""), (b"if-match", b""), (b"if-modified-since", b""), (b"if-none-match", b""), (b"if-range", b""),
    (b"if-unmodified-since", b""), (b"last-modified", b""), (b"link", b""), (b"location", b""), (b"max-forwards", b""),
    (b"proxy-authenticate", b""), (b"proxy-authorization", b""), (b"range", b""), (b"referer", b""), (b"refresh", b""),
    (b"retry-after", b""), (b"server", b""), (b"set-cookie", b""), (b"strict-transport-security", b""),
    (b"transfer-encoding", b""), (b"user-agent", b""), (b"vary", b""), (b"via", b""), (b"www-authenticate", b""),
]  # fmt: skip

# The length in bits of the code for each byte, and for EOS. Codes are assigned in order of length, then of byte.
_LENGTHS: Final = (
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28,
    28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12,
    10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6,
    5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22,
    22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20,
    22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28,
    27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28,
    27, 27, 27, 27, 27, 26, 30,
)  # fmt: skip
_END: Final = 256


def huffman_states() -> tuple[bytes, bytes, bytes]:
    """Return the Huffman decoder's transition tables, with 16 entries per state: one for each 4-bit input.

    The three tables hold the next state, flags, and the decoded byte. The flags are: the string may end here (1), a
    byte is complete (2), the code is invalid (4). States are the inner nodes of the code tree, and state 0 is the root.
    """
    children = [[0, 0]]  # per node and next bit: an inner node, -1 - byte for a leaf, or 0 if not set yet
    padding = [True]  # whether the path from the root to a node is valid padding: up to seven 1 bits
    code = 0
    length = 0
    for bits, symbol in sorted([(bits, symbol) for symbol, bits in enumerate(_LENGTHS)]):
        code <<= bits - length
        length = bits
        node = 0
        for place in range(bits - 1, 0, -1):
            bit = code >> place & 1
            if not children[node][bit]:
                children[node][bit] = len(children)
                padding.append(padding[node] and bit == 1 and bits - place < 8)
                children.append([0, 0])
            node = children[node][bit]
        children[node][code & 1] = -1 - symbol
        code += 1
    states, flags, outputs = bytearray(), bytearray(), bytearray()
    for start in range(len(children)):
        for half in range(16):
            node, flag, output = start, 0, 0
            for place in (3, 2, 1, 0):
                node = children[node][half >> place & 1]
                if node < 0:
                    output, node = -1 - node, 0
                    flag |= 4 if output == _END else 2
            states.append(node)
            flags.append(flag | padding[node])
            outputs.append(output & 0xFF)
    return bytes(states), bytes(flags), bytes(outputs)
