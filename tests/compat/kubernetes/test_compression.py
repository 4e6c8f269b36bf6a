"""Quorate's tools decode the values that an API server with --storage-compression-config has written."""

from pathlib import Path

import pytest

from quorate.client import BlockingClient
from quorate.ops.keys.kubernetes import read_value
from tests.compat.kubernetes.plane import ControlPlane
from tests.support.oracle import running

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

COMPRESSION = """
apiVersion: apiserver.config.k8s.io/v1alpha1
kind: StorageCompressionConfiguration
compressionResources: [{resources: [configmaps], algorithm: Deflate}]
"""


def test_compressed_value_decodes_to_the_object_that_the_api_server_returns(tmp_path: Path) -> None:
    config = tmp_path / "compression.yaml"
    config.write_text(COMPRESSION)
    flags = (f"--storage-compression-config={config}", "--min-compatibility-version=1.38")
    config_map = {"metadata": {"name": "large"}, "data": {f"key-{n}": f"value-{n}" * 20 for n in range(500)}}
    with running("quorate") as member, ControlPlane(member.url, *flags) as plane:
        created = plane.api("POST", "/api/v1/namespaces/kube-system/configmaps", config_map)
        with BlockingClient(member.endpoint) as client:
            (pair,) = client.range("/registry/configmaps/kube-system/large").kvs
    assert pair.value.startswith(b"\0k8s\1")  # a DEFLATE frame
    assert created["metadata"].pop("resourceVersion") == str(pair.mod_revision)
    assert read_value(pair.value) == created
