"""The printers' fast paths give the same text as plain code."""

import json
import random

from quorate.base.gotext import quote
from quorate.cli.etcdctl.printers.fields import FieldsPrinter
from quorate.cli.etcdctl.printers.gojson import _event, _range, message
from quorate.cli.shared.formats import hexed
from quorate.proto import rpc_pb2 as pb
from quorate.proto.kv_pb2 import Event, KeyValue

LETTERS = {"\a": "a", "\b": "b", "\f": "f", "\n": "n", "\r": "r", "\t": "t", "\v": "v", "\\": "\\", '"': '"'}
PARTS = [b"\\", b"'", b'"', b"x07", b"x8", b"udc", *map(str.encode, "\x80\x9f\xa0\xad\xe9\u2028\U000e0001\U0001f600")]


def quoted(char: str) -> str:
    """Follow Go's strconv.Quote."""
    code = ord(char)
    if char in LETTERS:
        return f"\\{LETTERS[char]}"
    if char.isprintable():
        return char
    if code < 0x80 or 0xDC80 <= code <= 0xDCFF:
        return f"\\x{code & 0xFF:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def random_bytes(rng: random.Random) -> bytes:
    return b"".join(rng.choice([rng.randbytes(1), rng.choice(PARTS)]) for _ in range(rng.randrange(8)))


def random_pair(rng: random.Random) -> KeyValue:
    numbers = {
        name: rng.choice([0, 1, -5, 1 << 62]) for name in ("create_revision", "mod_revision", "version", "lease")
    }
    return KeyValue(key=random_bytes(rng), value=random_bytes(rng), **numbers)


def test_bytes_are_quoted_and_shown_in_hex_as_if_one_by_one() -> None:
    rng = random.Random(1)
    for data in (random_bytes(rng) for _ in range(5000)):
        assert quote(data) == f'"{"".join(map(quoted, data.decode(errors="surrogateescape")))}"'
        assert hexed(data) == b"".join(b"\\x%02x" % byte for byte in data)


def test_pairs_are_printed_as_by_reflection() -> None:
    rng = random.Random(1)
    for _ in range(300):
        pairs = [random_pair(rng) for _ in range(rng.randrange(3))]
        answer = pb.RangeResponse(header={"revision": 2}, kvs=pairs, more=rng.random() < 0.5, count=rng.randrange(2))
        event = Event(type=rng.randrange(2), kv=random_pair(rng), prev_kv=rng.choice([None, *pairs]))
        for fast, each in ((_range, answer), (_event, event)):
            assert fast(each) == json.dumps(message(each), separators=(",", ":"))
        printer, names = FieldsPrinter(rng.random() < 0.5), "Key CreateRevision ModRevision Version Value Lease"
        assert printer.pair(event.kv, "Prev") == "\n".join(printer.fields(event.kv, names, "Prev"))
