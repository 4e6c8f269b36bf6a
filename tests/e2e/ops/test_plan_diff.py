"""The values that --diff of `quorate import` and `quorate undo` shows."""

import random

import pytest

from quorate.cli.quorate.shared.plan_diff import diff_lines
from quorate.ops.keys.masked_values import masked_difference
from tests.e2e.backup.exports import random_bytes
from tests.e2e.console.kubernetes import stored

SECRET = b'{"kind":"Secret","apiVersion":"v1","data":{"a":"aGlkZGVu"}}'
REFERENCE = b'{"kind":"Gateway","ref":{"kind":"Secret"}}'


@pytest.mark.parametrize(
    ("old", "new", "lines"),
    [
        (b"a\nb\nc\n", b"a\nB\nc\n", ["@@ -1,3 +1,3 @@", " a", "-b", "+B", " c"]),
        (b"a", b"a ", ["-a", '+"a "']),
        (b"a", b"a\n", ["@@ -1 +1 @@", "-a", "\\ No newline at end of file", "+a"]),
        (None, "\x1b[2J\r\u202e".encode(), [r'+"\x1b[2J\r\u202e"']),
        (b"a", b"", ["-a", "new value: empty"]),
        (b"k8s\0hidden", b"a", ["old value: binary, 10 bytes", "+a"]),
        (SECRET, b"hidden", ["old value: Kubernetes Secret, 59 bytes", "new value: Kubernetes Secret, 6 bytes"]),
        (None, b"apiVersion: v1\nkind: Secret\n", ["new value: Kubernetes Secret, 28 bytes"]),
        (None, b'{"kind":"List","items":[%b]}' % SECRET, ["new value: Kubernetes Secret, 85 bytes"]),
        (REFERENCE, None, [f"-{REFERENCE.decode()}"]),
        (b"a", b"a", ["same value, other lease"]),
    ],
)
def test_lines(old, new, lines):
    assert diff_lines(b"/key", old, new) == lines


def test_every_value_under_the_prefix_of_secrets_is_hidden():
    assert diff_lines(b"/registry/secrets/shop/login", b"hidden", None) == ["old value: Kubernetes Secret, 6 bytes"]


def test_kubernetes_objects_are_decoded_and_masked_as_in_the_history() -> None:
    def versions(kind: str, *values: str) -> list[bytes]:
        fields = {"apiVersion": "v1", "kind": kind, "metadata": {"name": "web"}}
        return [stored({**fields, "data": {"color": value}}) for value in values]

    old, new = versions("ConfigMap", "blue", "pink")
    assert {"-  color: blue", "+  color: pink"} <= set(diff_lines(b"/key", old, new))
    assert "+kind: ConfigMap" in diff_lines(b"/key", None, new)
    old, new = versions("Secret", "aGlkZGVu", "aGlkZGVt")
    lines = diff_lines(b"/key", old, new)
    assert lines == masked_difference(b"/key", old, new, "", "")[2:]
    assert ("color" in str(lines), "aGlk" in str(lines), "hidde" in str(lines)) == (True, False, False)


def test_any_two_different_values_give_printable_lines():
    rng = random.Random(1)
    pairs = [(b"a ", b'"a "'), (b"\t", rb'"\t"'), *((random_bytes(rng), random_bytes(rng)) for _ in range(500))]
    for old, new in pairs:
        lines = diff_lines(b"/key", old, new)
        assert lines
        assert "".join(lines).isprintable()
