"""Which parts of a value the console masks until the user reveals them."""

import json
from typing import Any

import pytest

from quorate.base.protowire import bytes_field
from quorate.client import KeyValue
from quorate.console import display
from quorate.ops.keys.kubernetes import PROTOBUF, read_json
from quorate.ops.keys.redact import masked, redact
from quorate.ops.keys.rendering import render
from quorate.ops.keys.secret_text import names_secret

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


def check(found: Any) -> None:
    """Assert that redaction removes every occurrence of "hidden", and keeps every occurrence of "open"."""
    shown = json.dumps(redact(found, "/app/a"))
    assert "hidden" not in shown
    assert shown.count("open") == json.dumps(found).count("open")


@pytest.mark.parametrize(
    "found",
    [
        {"password": "hidden", "host": "open"},
        {"host": "open", "secret": {"value": "hidden", "name": "open", "other": ["hidden"]}},
        {"credentials": {"user": "hidden", "pass": "hidden"}, "DB_PASS": "hidden", "bypass": "open"},
        {"dbPass": "hidden", "PGPASS": "hidden", "BYPASS": "open", "compassRose": "open", "PASSENGER": "open"},
        {"headers": {"Authorization": "hidden", "Set-Cookie": "hidden"}, "authorization": {"mode": "open"}},
        {"name": "API_TOKEN", "value": {"a": "hidden"}, "note": "open"},
        {"config": '{"password": "hidden", "host": "open"}'},
        {"config": '{"password": "hidden", "password": ""}'},
        {"credentials": {"account": "hidden", "oauthProfile": "hidden", "secretName": "open", "TOKEN_TTL": "open"}},
        {"config": '\n{"password": "hidden", "host": "open"}'},
        {"config": json.dumps('{"password": "hidden", "host": "open"}')},
        {"url": "postgres://user:hidden@open/a"},
        {"url": "postgres://user:hid/hidden@hidden@open/a", "other": "http://open:80/open@open"},
        {"key": "-----BEGIN PGP PRIVATE KEY BLOCK-----\n\nhidden\n-----END PGP PRIVATE KEY BLOCK-----\nopen"},
        {"apiVersion": "v1", "kind": "SecretList", "items": [{"metadata": {"name": "open"}, "data": {"a": "hidden"}}]},
        {"apiVersion": 1, "kind": "Secret", "data": {"a": "hidden"}, "type": "open"},
        {"apiVersion": "example.com/v1", "kind": "Store", "spec": {"secret": {"value": "hidden", "path": "open"}}},
    ],
)
def test_only_the_secret_parts_of_a_value_are_masked(found: Any) -> None:
    check(found)


@pytest.mark.parametrize(
    ("key", "hidden"),
    [
        ("/secrets/db-account", True),
        ("/secrets/prod/oauth-profile", True),
        ("/secrets/prod/name", True),
        ("/private/key", True),
        ("/app/db-password", True),
        ("/app/db-password-file", False),
        ("/secrets/tokenTTL", False),
        ("/app/account", False),
    ],
)
def test_key_name_decides_whether_a_plain_value_is_masked(key: str, hidden: bool) -> None:
    assert (redact("value", key) == masked("value")) is hidden


def test_mask_labels_the_length_and_the_fingerprint() -> None:
    assert masked("0123456789")[:-8] == "••••••••  10 bytes, fingerprint "


def test_numeric_secrets_are_masked() -> None:
    shown = redact({"password": 123456, "port": 5432, "token": True, "token_ttl": 60, "secret": None}, "/app/a")
    assert "123456" not in str(shown)
    assert {**shown, "password": ""} == {"password": "", "port": 5432, "token": True, "token_ttl": 60, "secret": None}


def test_kubernetes_volume_reference_to_a_secret_is_not_masked() -> None:
    volume = {"secret": {"secretName": "db", "defaultMode": 420, "items": [{"key": "tls.crt", "path": "a"}]}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {}, "spec": {"volumes": [volume], "nodeName": "a"}}
    assert redact(pod, "/registry/pods/a/b") == pod


@pytest.mark.parametrize("kind", ["Deployment", "Secret"])
def test_secrets_in_the_last_applied_annotation_are_masked(kind: str) -> None:
    found: dict[str, Any] = {"apiVersion": "v1", "kind": kind, "metadata": {"name": "open"}, "data": {"a": "hidden"}}
    if kind != "Secret":
        found |= {"apiVersion": "apps/v1", "data": {"env": [{"name": "DB_PASSWORD", "value": "hidden"}]}}
    check({**found, "metadata": {"name": "open", "annotations": {LAST_APPLIED: json.dumps(found) + "\n"}}})


def test_undecodable_value_is_masked_completely() -> None:
    names = bytes_field(1, b"v1") + bytes_field(2, b"Secret")
    entry = bytes_field(1, b"password") + bytes_field(2, b"hidden")
    secret = PROTOBUF + bytes_field(1, names) + bytes_field(2, bytes_field(2, entry))
    deep = b'{"password":"hidden","a":' + b"[" * 200 + b"]" * 200 + b"}"
    for value, note in (
        (secret + b"\x1a\x7f", "corrupt"),
        (secret.replace(b"v1", b"v9"), "not known"),
        (deep, "nested"),
    ):
        shown = display.shown(KeyValue(key=b"/a", value=value), reveal=False, whole=False)
        assert (shown["veiled"], note in shown["note"]) == (True, True)
        assert shown["text"] == masked(value) + "\n"
        assert "hidden" in display.shown(KeyValue(key=b"/a", value=value), reveal=True, whole=False)["text"]
    encrypted = display.shown(KeyValue(key=b"/a", value=b"k8s:enc:aescbc:v1:key1:\xff"), reveal=False, whole=False)
    assert (encrypted["veiled"], encrypted["form"]) == (False, "hex")


@pytest.mark.parametrize("text", ['{"price": 1.10, "big": 1e400}', '{"a": 1, "a": 2}'])
def test_json_that_reformatting_would_alter_is_shown_verbatim(text: str) -> None:
    def show(value: str, reveal: bool = False) -> dict[str, Any]:
        return display.shown(KeyValue(key=b"/a", value=value.encode()), reveal=reveal, whole=False)

    shown = show(text)
    assert (shown["text"], shown["veiled"]) == (text + "\n", False)
    for secret in ('"password": "hidden", "password": ""', '"name": "API_TOKEN", "value": "hidden"'):
        value = f"{text[:-1]}, {secret}}}"
        shown = show(value)
        assert "hidden" not in shown["text"]
        assert (shown["veiled"], "look different" in shown["note"]) == (True, True)
        assert show(value, reveal=True)["text"] == value + "\n"


@pytest.mark.parametrize(
    "value",
    [
        '\n {"password": "hidden", "host": "open"}',
        '{"password": "hidden", "host": "open"}\n{"password": "hidden", "host": "open"}',
        '{"path": "open\\\\", "password" : "hid\\"hidden", "host": "open",}',
        '{"token": [1, "hidden"], "credentials": {"pass": "hidden"}, "a": "{\\"token\\":\\"hidden\\"}", "b": open}',
        f'{{"password": "hidden", "count": {"1" * 5000}, "host": "open"}}',
        '"{\\"password\\": \\"hidden\\", \\"host\\": \\"open\\"}"',
    ],
)
def test_secrets_in_malformed_or_unusual_json_are_masked(value: str) -> None:
    shown = display.shown(KeyValue(key=b"/a", value=value.encode()), reveal=False, whole=False)
    assert ("hidden" in shown["text"], shown["text"].count("open"), shown["veiled"]) == (
        False,
        value.count("open"),
        True,
    )


@pytest.mark.parametrize("value", ['{"deny": "\u202e0/0"}', '{"deny": "\u202e0/0", "price": 1.10}'])
def test_bidirectional_control_characters_are_escaped(value: str) -> None:
    shown = display.shown(KeyValue(key=b"/a", value=value.encode()), reveal=False, whole=False)
    assert json.loads(shown["text"]) == json.loads(value)
    assert shown["text"].isascii()


def test_secrets_in_binary_values_are_masked() -> None:
    value, secret = b'{"password":"hunter2"}', b"hunter2".hex()
    for odd in (value + b"\xff", b"\xef\xbb\xbf" + value):  # invalid UTF-8, and a byte order mark
        shown, open_ = [display.shown(KeyValue(key=b"/a", value=odd), reveal, whole=False) for reveal in (False, True)]
        assert (shown["form"], shown["veiled"]) == ("hex", True)
        assert (secret in _digits(shown), secret in _digits(open_)) == (False, True)


@pytest.mark.parametrize(
    "text", ["# Schlüssel\nurl=postgres://app:hiddenä@db/x\n", '{"user":"u","password":"hiddenä"}']
)
def test_secrets_in_other_encodings_are_hidden(text: str) -> None:
    shown = display.shown(KeyValue(key=b"/a", value=text.encode("latin-1")), reveal=False, whole=False)
    assert (shown["form"], shown["note"], b"hidden".hex() in _digits(shown)) == ("hex", "", False)


def test_json_with_1200_duplicate_fields_is_shown_verbatim() -> None:
    value = "{" + ",".join(['"a":1'] * 1200) + "}"
    shown = display.shown(KeyValue(key=b"/a", value=value.encode()), reveal=False, whole=False)
    assert (shown["text"], shown["note"]) == (value + "\n", "")


def test_a_value_that_cannot_be_shown_is_masked(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(text: str) -> Any:
        raise RecursionError(text)

    monkeypatch.setattr(display, "_exact", fail)
    pair = KeyValue(key=b"/a", value=b'{"a":"hidden"}')
    shown = display.shown(pair, reveal=False, whole=False)
    assert (shown["text"], shown["veiled"]) == (masked(pair.value) + "\n", True)
    assert shown["note"].endswith(": RecursionError")
    assert _digits(display.shown(pair, reveal=True, whole=False)) == pair.value.hex()


def test_decoding_error_message_does_not_leak_the_value() -> None:
    def fail(found: Any) -> Any:
        raise ValueError(found)

    assert render(b"hidden", fail).note == "failed to decode the value: ValueError"


def _digits(shown: dict[str, Any]) -> str:
    """Return the hexadecimal digits of a hex dump."""
    return "".join(line[10:49].replace(" ", "") for line in shown["text"].splitlines())


def test_each_field_name_is_checked_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Checking a long field name again for each value nested under it could keep the console busy for hours."""
    found = {"password" + "x" * 1000: {str(number): ["hidden"] * 3 for number in range(100)}}
    seen = []

    def recording(name: str, *rest: Any) -> bool:
        seen.append(name)
        return names_secret(name, *rest)

    monkeypatch.setattr("quorate.ops.keys.redact.names_secret", recording)
    assert "hidden" not in str(redact(found, "/app/a"))
    assert seen == ["a", *found, *next(iter(found.values()))]


def test_nested_json_strings_are_parsed_a_bounded_number_of_times(monkeypatch: pytest.MonkeyPatch) -> None:
    """If each level of nesting doubled the time, a small value could hang the console."""
    text = '{"password":"hidden"}'
    for _ in range(12):
        text = '"' + text.replace("\\", "\\u005c").replace('"', "\\u0022") + '"'
    read = []

    def recording(*given: Any) -> Any:
        read.append(given)
        return read_json(*given)

    monkeypatch.setattr("quorate.ops.keys.redact.read_json", recording)
    shown = redact(text, "/app/a")
    assert "hidden" not in shown
    assert (len(read) < 20, len(shown) < len(text)) == (True, True)


@pytest.mark.parametrize("mark", ["\u0301", "\u0e48", "\u05b0", "\u20dd", "\U000e0100"])
def test_long_runs_of_combining_characters_are_escaped(mark: str) -> None:
    """A browser takes seconds to draw tens of thousands of combining characters."""
    for value in ("a" + mark * 1000, json.dumps({"a": mark * 1000}, ensure_ascii=False)):
        shown = display.shown(KeyValue(key=b"/a", value=value.encode()), reveal=False, whole=False)
        assert (shown["text"].count(ascii(mark)[1:-1]), shown["text"].isascii(), shown["veiled"]) == (1000, True, False)
        assert not shown["editable"]


def test_short_runs_of_combining_characters_are_kept() -> None:
    shown = display.shown(KeyValue(key=b"/a", value="Vie\u0323\u0302t".encode()), reveal=False, whole=False)
    assert shown["text"] == "Vie\u0323\u0302t\n"
