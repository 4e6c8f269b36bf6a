"""Tests that any stored value, however malformed, is printed without an error and without garbling later output."""

import base64
import gzip
import json
import random
from pathlib import Path
from typing import Any

import pytest
import yaml

from quorate.base.protowire import bytes_field, message_field
from quorate.ops.keys.kubernetes import PROTOBUF, read_value
from quorate.ops.keys.redact import redact
from quorate.ops.keys.rendering import HEX, JSON, TEXT, YAML, Rendered, difference, document, render

CRD = '{"apiVersion":"apiextensions.k8s.io/v1beta1","kind":"CustomResourceDefinition","metadata":{}'
UNUSUAL: dict[str, Any] = {
    "lone surrogate": b'{"a":"\\ud800"}',
    "lone surrogate as a field name": b'{"\\udc00":1}',
    "nested 101 times": b"[" * 101 + b"]" * 101,
    "nested 400 times": b'{"a":' * 400 + b"1" + b"}" * 400,
    "nested 100,000 times": b"[" * 100_000 + b"]" * 100_000,
    "a long number": b'{"a":' + b"9" * 5000 + b"}",
    "non-finite numbers": b'{"a":NaN,"b":-Infinity,"c":1e999}',
    "numeric apiVersion and kind": b'{"apiVersion":1,"kind":2,"metadata":{}}',
    "a list for a kind": b'{"apiVersion":"v1","kind":["x"],"metadata":{"annotations":[1]}}',
    "a claim without status": b'{"apiVersion":"v1","kind":"PersistentVolumeClaim","metadata":{}}',
    "a claim with null": b'{"apiVersion":"v1","kind":"PersistentVolumeClaim","metadata":{},"status":null}',
    "a StatefulSet without spec": b'{"apiVersion":"apps/v1","kind":"StatefulSet","metadata":{}}',
    "a job without template": b'{"apiVersion":"batch/v1","kind":"Job","metadata":{},"spec":{}}',
    "a CRD without spec": f"{CRD}}}".encode(),
    "a CRD with invalid versions": f'{CRD},"spec":{{"versions":[1]}}}}'.encode(),
    "a secret with invalid annotations": b'{"apiVersion":"v1","kind":"Secret","metadata":{"annotations":1},"data":[]}',
    "only the protobuf prefix": PROTOBUF,
    "Unicode line separators": "\u2028\x85\x0c\x1e...".encode(),
}


def check_rendering(value: bytes) -> None:
    """Render a value as YAML between two other values, with and without redaction, and as a diff."""
    documents = [document(each) for each in (b"first", value, b"last")]
    read = list(yaml.load_all("---\n".join(documents), yaml.CSafeLoader))
    assert (len(read), read[0], read[2]) == (3, "first", "last")
    for shown in (render(value), render(value, lambda found: redact(found, "/a"))):
        assert "failed to decode the value" not in shown.note, shown.note
        shown.text.encode()
    assert "\n".join(difference(value, b"x")).encode()


@pytest.mark.parametrize("value", UNUSUAL.values(), ids=UNUSUAL)
def test_unusual_value_renders_without_error(value: bytes) -> None:
    check_rendering(value)


def test_too_deeply_nested_json_is_shown_verbatim() -> None:
    value = UNUSUAL["nested 101 times"]
    shown = render(value)
    assert (shown.form, shown.text, shown.note) == (TEXT, value.decode() + "\n", "nested too deeply")
    assert document(value) == f"# nested too deeply\n'{value.decode()}'\n"
    assert render(value[1:-1]).form == JSON
    # This value is shown as plain text, because indenting it as JSON would take 36 MB of spaces.
    assert render(b"[" * 90 + b"1," * 200_000 + b"1" + b"]" * 90).form == TEXT


def test_value_with_too_many_elements_is_not_decoded() -> None:
    """Decoding fills in absent fields as Kubernetes does, so a list of empty objects would grow a hundredfold."""
    names = bytes_field(1, b"certificates.k8s.io/v1beta1") + bytes_field(2, b"PodCertificateRequestList")
    for number, form in ((100, YAML), (50_000, HEX)):
        shown = render(PROTOBUF + message_field(1, names) + message_field(2, message_field(2, b"") * number))
        assert (shown.form, shown.note) == (form, "" if form == YAML else "more than 100,000 elements")
    many = b"[" + b"1," * 100_000 + b"1]"
    assert render(many) == Rendered(TEXT, many.decode() + "\n", "more than 100,000 elements")


def test_lone_unicode_surrogates_are_replaced_and_surrogate_pairs_are_kept() -> None:
    shown = render(b'{"a":"\\ud83d\\ude00 \\ud83d \\\\ud83d"}')
    assert (shown.form, json.loads(shown.text)) == (JSON, {"a": "\U0001f600 \ufffd \\ud83d"})


def test_persistent_volume_claim_without_status_is_shown_as_pending() -> None:
    assert yaml.safe_load(document(UNUSUAL["a claim without status"]))["status"] == {"phase": "Pending"}


def recorded() -> list[bytes]:
    """Return objects of 56 kinds recorded from a Kubernetes API server, both as stored and as JSON."""
    found = json.loads(gzip.decompress(Path(__file__).with_name("kubernetes_values.json.gz").read_bytes()))
    values = [base64.b64decode(value) for _, _, value, _ in found]
    return values + [json.dumps(read_value(value)).encode() for value in values]


def test_randomly_corrupted_values_render_without_error() -> None:
    rng = random.Random(1)
    values = [value for value in recorded() if len(value) < 2000]
    assert len(values) > 60
    for _ in range(300):
        value = bytearray(rng.choice(values))
        for _ in range(rng.randrange(1, 4)):
            at = rng.randrange(len(value))
            value[at : at + rng.randrange(3)] = rng.randbytes(rng.randrange(3))
        check_rendering(bytes(value))


def replaced(found: Any, rng: random.Random) -> Any:
    """Return a copy of a JSON value with one random part replaced."""
    if rng.random() < 0.1 or not isinstance(found, (dict, list)) or not found:
        return rng.choice(
            [None, 0, -1.5, True, "", "...", "a\r\nb: c\n...", "\ud800", [], [None], {}, {"name": "token"}]
        )
    if isinstance(found, list):
        at = rng.randrange(len(found))
        return [*found[:at], replaced(found[at], rng), *found[at + 1 :]]
    name = rng.choice(list(found))
    return {**found, name: replaced(found[name], rng)}


@pytest.mark.tier("ci")
def test_objects_with_randomly_replaced_fields_render_without_error() -> None:
    rng = random.Random(1)
    objects = [json.loads(value) for value in recorded() if value[:1] == b"{" and len(value) < 2000]
    for _ in range(300):
        found = rng.choice(objects)
        for _ in range(rng.randrange(1, 4)):
            found = replaced(found, rng)
        check_rendering(json.dumps(found).encode())
