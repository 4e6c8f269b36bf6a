"""Quorate's HPACK decoder and encoder, compared with the hpack library."""

import random
import re

import hpack
import pytest
from hpack.huffman_constants import REQUEST_CODES, REQUEST_CODES_LENGTH
from hypothesis import example, given, settings
from hypothesis import strategies as st

from quorate.wire import headers
from quorate.wire.frames import COMPRESSION_ERROR, ENHANCE_YOUR_CALM, Http2Error
from quorate.wire.headers import MAX_RESIZES, HeaderDecoder, encode_fields, encode_integer, valid_name, valid_value
from quorate.wire.request import RECENT_KEPT, RequestReader, read_request
from tests.support.wire import Server, request_fields

NAMES = st.sampled_from([b":path", b":method", b"grpc-timeout", b"x-a", b"te", b"user-agent", b"authorization"])
VALUES = st.one_of(st.sampled_from([b"POST", b"trailers", b"/a/b", b""]), st.binary(max_size=300))
LISTS = st.lists(st.lists(st.tuples(NAMES, VALUES, st.booleans()), max_size=8), min_size=1, max_size=12)


def pairs(fields):
    return [(bytes(name), bytes(value)) for name, value in fields]


def test_documented_header_block_is_decoded_and_added_to_dynamic_table():
    decoder = HeaderDecoder(65536)
    fields = decoder.decode(bytes.fromhex("838644022f61"))
    assert fields == [(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/a")]
    assert decoder.generation == 1
    assert decoder.decode(b"\xbe") == [(b":path", b"/a")]
    assert decoder.generation == 1


@pytest.mark.tier("ci")
@given(LISTS, st.booleans(), st.lists(st.integers(0, 4096), max_size=4))
@settings(max_examples=150, deadline=None)
def test_decoder_reads_output_of_hpack_library(blocks, huffman, sizes):
    encoder = hpack.Encoder()
    decoder = HeaderDecoder(1 << 20)
    for number, fields in enumerate(blocks):
        if number < len(sizes):
            encoder.header_table_size = sizes[number]
        tuples = [hpack.NeverIndexedHeaderTuple(n, v) if secret else (n, v) for n, v, secret in fields]
        assert decoder.decode(encoder.encode(tuples, huffman=huffman)) == [(n, v) for n, v, _ in fields]


@pytest.mark.tier("ci")
@given(st.lists(st.binary(max_size=40), min_size=1, max_size=6))
@example([b"\x20" * MAX_RESIZES])
@example([b"\x20" * (MAX_RESIZES + 1)])
@settings(max_examples=400, deadline=None)
def test_decoder_agrees_with_hpack_library_on_arbitrary_bytes(blocks):
    decoder = HeaderDecoder(65536)
    reference = hpack.Decoder()
    too_many_resizes = re.compile(rb"(?:[\x20-\x3e]|\x3f[\x80-\xff]*[\x00-\x7f]){%d}" % (MAX_RESIZES + 1))
    for block in blocks:
        # Quorate rejects a header block with too many table size updates, but the hpack library has no such limit.
        if too_many_resizes.match(block):
            with pytest.raises(Http2Error):
                decoder.decode(block)
            return
        try:
            expected = pairs(reference.decode(block, raw=True))
        except hpack.HPACKError, IndexError:
            with pytest.raises(Http2Error):
                decoder.decode(block)
            return
        try:
            assert decoder.decode(block) == expected
        except Http2Error as error:
            # The hpack library accepts integers of any length. Quorate allows at most four continuation bytes.
            assert error.text == "bad integer in a header block"  # noqa: PT017
            return


@pytest.mark.tier("ci")
@given(st.lists(st.tuples(st.sampled_from([b":status", b"content-type", b"grpc-message", b"x-y"]), VALUES)))
@settings(deadline=None)
def test_encoded_headers_are_valid_and_do_not_use_the_dynamic_table(fields):
    decoder = hpack.Decoder(max_header_list_size=1 << 20)
    assert pairs(decoder.decode(encode_fields(fields), raw=True)) == fields
    assert len(decoder.header_table.dynamic_entries) == 0


def test_dynamic_table_stays_correct_and_bounded_after_many_evictions():
    encoder = hpack.Encoder()
    decoder = HeaderDecoder(65536)
    for number in range(2000):
        fields = [(b"grpc-timeout", b"%du" % number), (b":path", b"/x"), (b"n-%d" % (number % 7), b"v")]
        assert decoder.decode(encoder.encode(fields)) == fields
    assert len(decoder._entries) - decoder._first < 128
    assert decoder._bytes <= 4096


def test_entry_larger_than_the_hpack_table_empties_the_table():
    decoder = HeaderDecoder(65536)
    decoder.decode(b"\x40\x01a\x01b")
    big = b"\x40\x01a" + encode_integer(5000, 0x7F, 0) + b"z" * 5000
    assert decoder.decode(big) == [(b"a", b"z" * 5000)]
    with pytest.raises(Http2Error):
        decoder.decode(b"\xbe")


@pytest.mark.parametrize(
    ("block", "code"),
    [
        ("80", COMPRESSION_ERROR),  # table index 0 is invalid
        ("be", COMPRESSION_ERROR),  # the index is not in the table
        ("ff", COMPRESSION_ERROR),  # truncated integer
        ("ffffffffffff7f", COMPRESSION_ERROR),  # integer too long
        ("4005", COMPRESSION_ERROR),  # truncated string
        ("40", COMPRESSION_ERROR),
        ("400161", COMPRESSION_ERROR),  # header name without a value
        ("4001618100", COMPRESSION_ERROR),  # bad Huffman padding
        ("3fe21f", COMPRESSION_ERROR),  # table size 4097 exceeds the maximum
        ("8320", COMPRESSION_ERROR),  # a table size update is not allowed after a header field
    ],
)
def test_malformed_header_block_is_a_compression_error(block, code):
    with pytest.raises(Http2Error) as caught:
        HeaderDecoder(65536).decode(bytes.fromhex(block))
    assert caught.value.code == code


def test_hpack_bomb_is_stopped_by_decoded_size_limit():
    decoder = HeaderDecoder(65536)
    decoder.decode(b"\x40\x01a" + encode_integer(3000, 0x7F, 0) + b"z" * 3000)
    with pytest.raises(Http2Error) as caught:
        decoder.decode(b"\xbe" * 60000)
    assert caught.value.code == ENHANCE_YOUR_CALM


def test_invalid_characters_in_header_names_and_values_are_rejected():
    assert valid_name(b"x-a_b.c")
    assert not valid_name(b"")
    assert not valid_name(b"X-A")
    assert not valid_name(b"a b")
    assert not valid_name(b"a:b")
    assert valid_value(b"")
    assert valid_value(b"a b\xff")
    assert not valid_value(b"a\rb")
    assert valid_value(b" a\t")
    assert not valid_value(b"\0")


def test_shared_huffman_cache_is_bounded_and_excludes_auth_tokens():
    block = hpack.Encoder().encode([(":path", "/some/path"), ("token", "a-secret-token")], huffman=True)
    for _ in range(2):
        decoder = headers.HeaderDecoder(10_000)
        assert decoder.decode(block) == [(b":path", b"/some/path"), (b"token", b"a-secret-token")]
    assert b"/some/path" in headers._shared.values()
    assert b"a-secret-token" not in headers._shared.values()
    for number in range(2 * headers.HUFFMAN_MEMO_COUNT):
        fields = [(":path", f"/p/{number}")]
        headers.HeaderDecoder(10_000).decode(hpack.Encoder().encode(fields, huffman=True))
    assert len(headers._shared) <= headers.HUFFMAN_MEMO_COUNT


@pytest.mark.tier("ci")
def test_huffman_decoding_matches_hpack_library():
    rng = random.Random(5)
    encoder = hpack.huffman.HuffmanEncoder(REQUEST_CODES, REQUEST_CODES_LENGTH)
    for number in range(20_000):
        raw = rng.randbytes(rng.randrange(12))
        if number % 3:
            raw = encoder.encode(raw)
        try:
            expected = bytes(hpack.huffman_table.decode_huffman(raw))
        except hpack.HPACKError:
            with pytest.raises(Http2Error):
                headers.decode_huffman(raw)
        else:
            assert headers.decode_huffman(raw) == expected


def test_cached_request_header_parsing_matches_uncached_parsing():
    rng = random.Random(1)
    router = Server().router
    encoder, decoder, reader = hpack.Encoder(), HeaderDecoder(65536), RequestReader(router)
    for _ in range(1500):
        fields = request_fields("/test.Echo/" + rng.choice(("Unary", "Unary", "Unary", "Bidi", "Unknown")))
        timeout = rng.choice((f"{rng.randrange(10**8)}u",) * 12 + ("0n", "5q", "1\rS", "", "99999999H", "123456789S"))
        fields.append((rng.choice(("grpc-timeout",) * 9 + ("other",)), timeout))
        fields += rng.choice(([], [], [("token", "a")], [("token", "b")], [("grpc-encoding", "gzip")], [("A", "b")]))
        if rng.random() < 0.05:
            fields.insert(rng.randrange(len(fields)), fields.pop())
        decoded = decoder.decode(encoder.encode(fields))
        cached, general = reader.read(decoded), read_request(decoded, router)
        for name in ("fields", "kind", "path", "method", "refusal", "timeout_ns", "gzip", "reply_block"):
            assert getattr(cached, name) == getattr(general, name), (name, fields)
    assert len(reader._recent) == RECENT_KEPT
