"""Tests that `get -w yaml` prints stored Kubernetes objects as kubectl prints them."""

import base64
import gzip
import json
import shutil
import subprocess
import tracemalloc
import zlib
from contextlib import suppress
from pathlib import Path

import pytest
import yaml
from google_crc32c import extend

from quorate.base.protowire import bytes_field, message_field, varint, varint_field
from quorate.console.display import render_value
from quorate.ops.keys.kubernetes import PROTOBUF, UnreadableError, decompressed_size, read_value
from quorate.ops.keys.rendering import as_yaml, difference, document
from tests.support.in_process import etcdctl
from tests.support.oracle import running

# Kinds that occur in the Kubernetes API, but are never stored in etcd.
NEVER_STORED = (
    "APIGroup", "APIVersions", "CreateOptions", "DeleteOptions", "GetOptions", "ListOptions", "PatchOptions", "Status",
    "UpdateOptions", "WatchEvent",
)  # fmt: skip


def stored(version: str, kind: str, message: bytes) -> bytes:
    names = bytes_field(1, version.encode()) + bytes_field(2, kind.encode())
    return PROTOBUF + message_field(1, names) + message_field(2, message)


def entry(key: str, value: bytes) -> bytes:
    return bytes_field(1, key.encode()) + message_field(2, value)


SECRET = stored(
    "v1",
    "Secret",
    message_field(
        1, bytes_field(1, b"db") + bytes_field(3, b"default") + message_field(8, varint_field(1, 1_700_000_000))
    )
    + message_field(2, entry("password", b"hunter2"))
    + message_field(2, entry("empty", b""))
    + bytes_field(3, b"Opaque"),
)


def test_secret_is_rendered_as_yaml() -> None:
    assert document(SECRET, 7) == (
        "apiVersion: v1\n"
        "data:\n"
        '  empty: ""\n'
        "  password: aHVudGVyMg==\n"
        "kind: Secret\n"
        "metadata:\n"
        '  creationTimestamp: "2023-11-14T22:13:20Z"\n'
        "  name: db\n"
        "  namespace: default\n"
        '  resourceVersion: "7"\n'
        "type: Opaque\n"
    )


def test_absent_protobuf_fields_are_omitted_and_empty_ones_are_shown() -> None:
    spec = message_field(2, message_field(1, varint_field(3, 80)))
    shown = {"apiVersion": "v1", "kind": "Service", "spec": {"ports": [{"port": 80, "targetPort": 0}]}}
    # Metadata and status are absent from the stored message.
    assert read_value(stored("v1", "Service", spec)) == shown
    empty = message_field(1, b"") + message_field(3, message_field(1, b""))
    shown |= {"metadata": {}, "status": {"loadBalancer": {}}}
    assert read_value(stored("v1", "Service", spec + empty)) == shown


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (b"plain text", "plain text\n"),
        (b"8080", '"8080"\n'),
        (b"Loading...", "Loading...\n"),
        (b'{"text":"to be continued..."}', "text: to be continued...\n"),
        (b"k8s:enc:a\nkind: Evil:v1:k:\xff", "# encrypted by the API server: provider a\\nkind  Evil, key v1\n"),
        (b'{"kind":"Widget","text":"a\\nb\\n"}', "kind: Widget\ntext: |\n  a\n  b\n"),
        (b"{not json", "'{not json'\n"),
        (b"[1000000.5, 1e-5, 1.0, 1e21, 0.25, -0.0]", "- 1.0000005e+06\n- 1e-05\n- 1\n- 1e+21\n- 0.25\n- 0\n"),
        ('{"\u2066a":"\u202eb\\n"}'.encode(), '"\\u2066a": "\\u202eb\\n"\n'),
        (b"\xff\x00", "!!binary |\n  /wA=\n"),
        (b"k8s:enc:aescbc:v1:key1:\xff\xfe", "# encrypted by the API server: provider aescbc v1, key key1\n"),
        (
            stored("example.com/v1", "Odd", b""),
            "# cannot decode Kubernetes object: the kind example.com/v1 Odd is not known\n",
        ),
        (SECRET[:-3], "# corrupt Kubernetes object: protobuf: field longer than its message\n"),
    ],
)
def test_non_kubernetes_and_undecodable_values_are_rendered_as_yaml(value: bytes, shown: str) -> None:
    assert document(value) == shown


def framed(algorithm: int, body: bytes) -> bytes:
    head = b"\0k8s" + bytes([algorithm])
    return head + extend(0, head + body).to_bytes(4, "little") + body


def deflated(value: bytes, declared: int | None = None) -> bytes:
    return varint(len(value) if declared is None else declared) + zlib.compress(value, wbits=-15)


def test_compression_frames_of_the_api_server_are_decoded() -> None:
    """The tests of k8s.io/apiserver v0.38.0 define the format with these two frames."""
    assert read_value(bytes.fromhex("006b38730051be280e") + b"hello") == "hello"
    frame = bytes.fromhex(
        "006b3873013c0c8d998001bcc7b10900300804c055b240c84ec1af44145e0bb7770bcbd3fab86c26ec85cbd9f6040000ffff"
    )
    assert read_value(frame) == "kube-system/pod " * 8
    assert decompressed_size(frame) == 128


@pytest.mark.parametrize("value", [SECRET, b'{"password":"hunter2"}', b'{"price": 1.10}'])
def test_compressed_value_is_shown_and_masked_like_the_plain_value(value: bytes) -> None:
    for frame in (framed(0, value), framed(1, deflated(value))):
        assert document(frame) == document(value)
        for reveal in (False, True):
            assert render_value(b"/a", frame, reveal) == render_value(b"/a", value, reveal)


def test_invalid_compression_frames_are_reported() -> None:
    for frame, reason in (
        (b"\0k8s", "checksum"),
        (framed(0, SECRET)[:-1], "checksum"),
        (framed(2, SECRET), "algorithm 2"),
        (framed(1, b""), "corrupt"),
        (framed(1, b"\5\xff\xff"), "corrupt"),
        (framed(1, deflated(SECRET, 0)), "invalid length"),
        (framed(1, deflated(SECRET, len(SECRET) + 1)), "declared length"),
        (framed(1, deflated(SECRET)[:-1]), "declared length"),
        (framed(1, deflated(SECRET) + b"x"), "declared length"),
    ):
        with pytest.raises(UnreadableError, match=reason):
            read_value(frame)
        assert decompressed_size(frame) >= len(frame)


def test_decompressed_size_is_bounded() -> None:
    limit = 1_507_328
    assert len(read_value(framed(1, deflated(bytes(limit))))) == limit
    frames = [framed(1, deflated(bytes(limit + 1), declared)) for declared in (10, limit + 1)]
    tracemalloc.start()
    try:
        for frame in frames:
            with pytest.raises(UnreadableError, match="length"):
                read_value(frame)
        assert tracemalloc.get_traced_memory()[1] < limit // 2
    finally:
        tracemalloc.stop()


def test_corruption_is_reported_and_never_crashes_the_reader() -> None:
    for at in range(len(PROTOBUF), len(SECRET)):
        for byte in (0x00, 0x7F, 0x80, 0xFF):
            with suppress(UnreadableError):
                read_value(SECRET[:at] + bytes([byte]) + SECRET[at + 1 :])


@pytest.mark.parametrize(
    ("written", "kind", "shown"),
    [
        ("storage.k8s.io/v1beta1", "VolumeAttributesClass", "storage.k8s.io/v1"),
        # This kind keeps its beta version in the output, because its fields differ between v1beta1 and v1.
        ("resource.k8s.io/v1beta1", "ResourceClaim", "resource.k8s.io/v1beta1"),
    ],
)
def test_beta_api_version_is_shown_as_v1_if_the_fields_are_equal(written: str, kind: str, shown: str) -> None:
    value = stored(written, kind, message_field(1, bytes_field(1, b"a")))
    assert document(value).startswith(f"apiVersion: {shown}\n")


def test_diff_shows_managed_fields_only_if_nothing_else_changed() -> None:
    old, new = [
        json.dumps({"apiVersion": "a/v1", "kind": "A", "metadata": {"managedFields": [manager], "name": name}}).encode()
        for manager, name in (("one", "old"), ("two", "old"))
    ]
    assert [line for line in difference(old, new) if line[0] in "+-"][2:] == ["-  - one", "+  - two"]
    assert [line for line in difference(old, new.replace(b"old", b"new"))[2:] if line[0] in "+-"] == [
        "-  name: old",
        "+  name: new",
    ]


def test_recorded_objects_are_rendered_as_kubectl_renders_them() -> None:
    """The test data holds the stored value and kubectl's output for 56 kinds of Kubernetes objects.

    It was recorded by tests/compat/kubernetes/record.py.
    """
    recorded = json.loads(gzip.decompress(Path(__file__).with_name("kubernetes_values.json.gz").read_bytes()))
    assert len(recorded) > 50
    for key, revision, value, shown in recorded:
        found = document(base64.b64decode(value), revision)
        assert found == shown, key


@pytest.fixture(scope="module")
def samples() -> Path:
    """The folder of Kubernetes' own test data, with a fully populated object of each kind as protobuf and as YAML."""
    if not shutil.which("go"):
        pytest.skip("Go is needed to fetch k8s.io/api")
    args = ["go", "mod", "download", "-json", "k8s.io/api@v0.37.4"]
    done = subprocess.run(args, capture_output=True, cwd="/", check=False, timeout=120)
    if done.returncode:
        pytest.skip("k8s.io/api cannot be fetched")
    return Path(json.loads(done.stdout)["Dir"], "testdata/HEAD")


@pytest.mark.tier("ci")
def test_every_stored_kind_is_shown_as_kubernetes_itself_does(samples: Path) -> None:
    kinds = [file for file in sorted(samples.glob("*.pb")) if file.stem.rpartition(".")[2] not in NEVER_STORED]
    assert len(kinds) > 150
    for file in kinds:
        assert as_yaml(read_value(file.read_bytes())) == file.with_suffix(".yaml").read_text(), file.stem


@pytest.mark.process
def test_etcdctl_prints_one_yaml_document_for_each_key() -> None:
    with running("quorate") as member:

        def ctl(*args: str) -> tuple[int, str, str]:
            done = etcdctl(member, *args)
            return done.returncode, done.stdout, done.stderr

        ctl("put", "a", '{"x":1}')
        ctl("put", "b", "text")
        shown = ctl("get", "", "--prefix", "-w", "yaml")[1]
        assert shown == "# a\nx: 1\n---\n# b\ntext\n"
        assert list(yaml.safe_load_all(shown)) == [{"x": 1}, "text"]
        assert ctl("get", "", "--prefix", "--keys-only", "-w", "yaml")[1] == "# a\n# b\n"
        ctl("put", "a", '{"x":"..."}')
        ctl("put", "b\rkind: Evil", '{"x":"\\ud800"}')
        shown = ctl("get", "", "--prefix", "-w", "yaml")[1]
        assert shown == "# a\nx: '...'\n---\n# b\ntext\n---\n# b\\rkind: Evil\nx: \ufffd\n"
        assert ctl("member", "list", "-w", "yaml") == (4, "", "Error: yaml not supported as output format\n")
