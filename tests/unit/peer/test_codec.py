"""Tests that peer stream codecs match etcd's bytes, accept input in chunks of any size and reject malformed input."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.peer.codec import (
    LINK_HEARTBEAT,
    MESSAGE_HEARTBEAT,
    AppDecoder,
    AppEncoder,
    EntryRun,
    MessageDecoder,
    frame,
    is_link_heartbeat,
)
from quorate.raft.codec import decode_message, encode_message
from quorate.raft.types import MSG_APP, MSG_HEARTBEAT, MSG_VOTE, Entry, Message

# The bytes of a link heartbeat (the keepalive message of a peer stream), as etcd 3.5.1 sends them.
UPSTREAM_HEARTBEAT = bytes.fromhex("000000000000001e08081000180020002800300040004a0a12080a0228001000180050005800")


def same(one: Message, other: Message) -> bool:
    return encode_message(one) == encode_message(other)


def test_msgapp_encodes_to_documented_bytes() -> None:
    encoder = AppEncoder(EntryRun())
    encoder.encode(Message(MSG_APP, 1, 2, 2, 2, 5, [], 4))
    data = encoder.encode(Message(MSG_APP, 1, 2, 2, 2, 5, [Entry(0, 2, 6, b"a")], 5))
    assert data.hex() == "01" + "0000000000000001" + "0000000000000009" + "080010021806220161" + "0000000000000005"


def test_decoders_drop_link_heartbeats_but_deliver_raft_heartbeats() -> None:
    decoder = MessageDecoder()
    assert decoder.feed(UPSTREAM_HEARTBEAT + MESSAGE_HEARTBEAT) == []
    assert is_link_heartbeat(decode_message(UPSTREAM_HEARTBEAT[8:]))
    assert AppDecoder(1, 2).feed(LINK_HEARTBEAT * 3) == []
    raft_heartbeat = Message(MSG_HEARTBEAT, 1, 2, 3)
    assert same(decoder.feed(frame(encode_message(raft_heartbeat)))[0], raft_heartbeat)


def test_consecutive_appends_use_the_compact_encoding() -> None:
    encoder = AppEncoder(EntryRun())
    first = encoder.encode(Message(MSG_APP, 1, 2, 3, 3, 10, [Entry(0, 3, 11, b"x")], 10))
    second = encoder.encode(Message(MSG_APP, 1, 2, 3, 3, 11, [Entry(0, 3, 12, b"y")], 11))
    commit = encoder.encode(Message(MSG_APP, 1, 2, 3, 3, 12, [], 12))
    assert (first[0], second[0], commit[0]) == (2, 1, 1)
    assert len(commit) == 17
    later_term = encoder.encode(Message(MSG_APP, 1, 2, 4, 3, 12, [Entry(0, 4, 13, b"z")], 12))
    assert later_term[0] == 2
    assert encoder.encode(Message(MSG_APP, 1, 2, 4, 4, 13, [], 13))[0] == 1
    assert encoder.encode(Message(MSG_APP, 1, 2, 4, 3, 12, [], 13))[0] == 2, "an older index needs the full form"


def test_entries_are_encoded_once_for_all_followers() -> None:
    runs = EntryRun()
    entries = [Entry(0, 1, index, b"v" * 10) for index in range(1, 6)]
    encoded = runs.encode(entries, 3)
    assert runs.encode(entries[:], 3) is encoded
    assert runs.encode(entries, 4) == encoded[:-1] + b"\x04"
    assert runs.encode(entries[1:], 3) != encoded
    assert runs.encode(entries[:4], 3)[9:-8] + runs.encode(entries[4:], 3)[9:-8] == encoded[9:-8]


ids = st.integers(1, 2**64 - 1)
small = st.integers(0, 2**40)


@st.composite
def appends(draw: st.DrawFn) -> list[Message]:
    """Generate a leader's MsgApp messages to one follower. Most of them are consecutive."""
    found = []
    term, index = draw(st.integers(1, 5)), draw(small)
    log_term = term
    for _ in range(draw(st.integers(1, 12))):
        count = draw(st.integers(0, 4))
        entries = [
            Entry(draw(st.integers(0, 2)), term, index + place + 1, draw(st.none() | st.binary(max_size=40)))
            for place in range(count)
        ]
        found.append(Message(MSG_APP, 7, 9, term, log_term, index, entries, draw(small)))
        index += count
        log_term = term if count else log_term
        if draw(st.integers(0, 5)) == 0:
            term += 1
        if draw(st.integers(0, 5)) == 0:
            index = max(0, index - 3)
    return found


def pieces(data: bytes, sizes: list[int]) -> list[bytes]:
    found = []
    for size in sizes:
        found.append(data[:size])
        data = data[size:]
    return [*found, data]


@pytest.mark.tier("release")
@settings(max_examples=200, deadline=None)
@given(appends(), st.lists(st.integers(1, 30), max_size=60))
def test_append_messages_are_decoded_correctly_for_any_chunk_size(messages: list[Message], sizes: list[int]) -> None:
    encoder, decoder = AppEncoder(EntryRun()), AppDecoder(7, 9)
    data = LINK_HEARTBEAT.join(encoder.encode(message) for message in messages)
    arrived = [message for piece in pieces(data, sizes) for message in decoder.feed(piece)]
    assert [encode_message(message) for message in arrived] == [encode_message(message) for message in messages]


@settings(max_examples=100, deadline=None)
@given(
    st.lists(st.builds(Message, st.just(MSG_VOTE), ids, ids, small, small, small, commit=small), max_size=6),
    st.lists(st.integers(1, 30), max_size=30),
)
def test_raft_messages_are_decoded_correctly_for_any_chunk_size(messages: list[Message], sizes: list[int]) -> None:
    decoder = MessageDecoder()
    data = MESSAGE_HEARTBEAT.join(frame(encode_message(message)) for message in messages)
    arrived = [message for piece in pieces(data, sizes) for message in decoder.feed(piece)]
    assert [encode_message(message) for message in arrived] == [encode_message(message) for message in messages]


@pytest.mark.tier("ci")
@settings(max_examples=300, deadline=None)
@given(st.binary(max_size=200), st.lists(st.integers(1, 20), max_size=10))
def test_malformed_input_raises_value_error_or_waits_for_more(data: bytes, sizes: list[int]) -> None:
    for decoder in (AppDecoder(1, 2), MessageDecoder()):
        try:
            for piece in pieces(data, sizes):
                decoder.feed(piece)
        except ValueError:
            pass


@pytest.mark.parametrize(
    ("decoder", "data"),
    [
        (MessageDecoder(), b"\xff" * 8),
        (AppDecoder(1, 2), b"\x03"),
        (AppDecoder(1, 2), b"\x02" + b"\xff" * 8),
        (AppDecoder(1, 2), b"\x01" + b"\xff" * 8),
        (AppDecoder(1, 2), b"\x01" + (1).to_bytes(8, "big") + b"\x7f" + b"\xff" * 7),
    ],
)
def test_oversized_length_or_unknown_type_is_rejected_immediately(
    decoder: MessageDecoder | AppDecoder, data: bytes
) -> None:
    with pytest.raises(ValueError, match=r"exceeds the limit|unexpected"):
        decoder.feed(data)


def test_decoding_byte_by_byte_takes_linear_time() -> None:
    encoder, decoder = AppEncoder(EntryRun()), AppDecoder(1, 2)
    data = encoder.encode(Message(MSG_APP, 1, 2, 3, 3, 0, [Entry(0, 3, 1, b"v" * 200_000)], 0))
    arrived = []
    for place in range(len(data)):
        arrived += decoder.feed(data[place : place + 1])
    assert len(arrived) == 1
