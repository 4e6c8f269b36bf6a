"""Record how a real API server stores objects, and how `kubectl get -o yaml` shows them: make kubernetes-values.

`etcdctl get -w yaml` is compared with that (tests/e2e/ops/test_kubernetes.py). The file has a list of [key, revision,
value as base64, kubectl's YAML].
"""

import base64
import gzip
import json
from pathlib import Path

from quorate.client import BlockingClient
from quorate.ops.keys.kubernetes import read_value
from tests.compat.kubernetes.plane import ControlPlane
from tests.support.oracle import ROOT, running

OBJECTS = Path(__file__).with_name("objects.yaml")
VALUES = ROOT / "tests/e2e/ops/kubernetes_values.json.gz"
WIDGET = """
apiVersion: example.com/v1
kind: Widget
metadata: {name: big, namespace: shop}
spec: {free: {a: [1, 2.5, null, {b: "yes"}]}, list: [a], port: http}
"""


def main() -> None:
    with running("quorate") as member, ControlPlane(member.url) as plane, BlockingClient(member.endpoint) as client:
        plane.create([OBJECTS.read_text()])
        plane.kubectl("wait", "--for=condition=Established", "crd/widgets.example.com")
        plane.create([WIDGET])
        newest: dict[str, bytes] = {}
        for pair in sorted(client.range("/registry/", prefix=True).kvs, key=lambda pair: pair.create_revision):
            found = read_value(pair.value)
            # Skip values without `metadata.name`, because they are internal to the API server.
            if isinstance(found, dict) and "name" in found.get("metadata", ()):
                newest[found["kind"]] = pair.key
        recorded = [record(client, plane, key) for key in newest.values()]
    VALUES.write_bytes(gzip.compress(json.dumps(recorded).encode(), mtime=0))
    print(f"{len(recorded)} kinds, {VALUES.stat().st_size} bytes: {VALUES.relative_to(ROOT)}")


def record(client: BlockingClient, plane: ControlPlane, key: bytes) -> list[object]:
    """Return an object's value in etcd and its YAML from kubectl. Retries if the object changes between the reads."""
    while True:
        (pair,) = client.range(key).kvs
        found = read_value(pair.value)
        metadata, group = found["metadata"], found["apiVersion"].rpartition("/")[0]
        words = ["get", f"{found['kind']}.{group}".rstrip("."), metadata["name"], "-o", "yaml"]
        if "namespace" in metadata:
            words += ["-n", metadata["namespace"]]
        shown = plane.kubectl(*words)
        if f'resourceVersion: "{pair.mod_revision}"' in shown:
            return [key.decode(), pair.mod_revision, base64.b64encode(pair.value).decode(), shown]


if __name__ == "__main__":
    main()
