"""Durations, strings and JSON are formatted as in Go. The examples are output of upstream etcd and etcdctl."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.base.gotext import encode, format_duration, parse_duration, quote, quote_all, scan_quoted, to_json


@pytest.mark.parametrize(
    ("text", "value"),
    [("0", 0), ("1h", 3600 * 10**9), ("1.5h30m", 7200 * 10**9), ("100ms", 10**8), ("-1s", -(10**9)), (".5s", 5 * 10**8),
     ("1us", 1000), ("1µs", 1000), ("+2ns", 2)],
)  # fmt: skip
def test_durations_are_parsed_as_in_go(text: str, value: int) -> None:
    assert parse_duration(text) == value


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("abc", 'time: invalid duration "abc"'),
        ("", 'time: invalid duration ""'),
        ("5", 'time: missing unit in duration "5"'),
        ("5x", 'time: unknown unit "x" in duration "5x"'),
        (".s", 'time: invalid duration ".s"'),
        ("1s2", 'time: missing unit in duration "1s2"'),
        ("+", 'time: invalid duration "+"'),
    ],
)
def test_invalid_durations_give_go_error_texts(text: str, why: str) -> None:
    with pytest.raises(ValueError) as caught:
        parse_duration(text)
    assert str(caught.value) == why


@pytest.mark.parametrize(
    ("value", "text"),
    [(0, "0s"), (10**8, "100ms"), (10**9, "1s"), (15 * 10**8, "1.5s"), (7200 * 10**9, "2h0m0s"), (60 * 10**9, "1m0s"),
     (1, "1ns"), (1500, "1.5µs"), (-(10**9), "-1s")],
)  # fmt: skip
def test_durations_are_printed_as_go_prints_them(value: int, text: str) -> None:
    assert format_duration(value) == text


@given(st.integers(-(1 << 62), 1 << 62))
def test_duration_round_trips_through_format_and_parse(value: int) -> None:
    assert parse_duration(format_duration(value)) == value


def test_strings_are_quoted_as_in_go() -> None:
    assert quote('a"b\\\n\x01é\u2028') == '"a\\"b\\\\\\n\\x01é\\u2028"'
    assert (
        quote('http://a"\\é\u200b\u00ad\u3000\u0085\udcff:x') == '"http://a\\"\\\\é\\u200b\\u00ad\\u3000\\u0085\\xff:x"'
    )
    assert quote("\0\a'\x7f\udc80😀\U000e0001") == r'"\x00\a' + "'" + r'\x7f\x80😀\U000e0001"'
    assert quote_all(["a", 'b"']) == '["a" "b\\""]'


@given(st.binary(max_size=40))
def test_quoted_bytes_round_trip(data: bytes) -> None:
    assert scan_quoted(quote(data) + " rest") == (data, " rest")
    assert encode(data.decode("utf-8", "surrogateescape")) == data


def test_json_is_escaped_as_in_go() -> None:
    assert to_json({"endpoint": "1\b\f\x7f<\u2028\udcff"}) == '{"endpoint":"1\\b\\f\x7f\\u003c\\u2028\\ufffd"}'
