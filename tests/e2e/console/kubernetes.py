"""Sample objects of a small Kubernetes cluster, encoded as the API server stores them, for tests and screenshots."""

import base64
import json
import random
import uuid
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

from quorate.base.protowire import bytes_field, message_field, varint_field
from quorate.ops.keys.kubernetes import PROTOBUF, _table

CREATED = datetime(2026, 3, 2, 8, 0, tzinfo=UTC)
SHOP = ("cart", "checkout", "search", "catalog", "payments", "web", "mail", "stock")
NODES = tuple(f"worker-{number}" for number in range(1, 7))


def stored(found: dict[str, Any]) -> bytes:
    """Encode an object as the API server stores it. This is the inverse of `read_value`."""
    table = _table()
    group, _, version = found["apiVersion"].rpartition("/")
    index = table["kinds"][f"{group}/{version}/{found['kind']}"]
    names = bytes_field(1, found["apiVersion"].encode()) + bytes_field(2, found["kind"].encode())
    return PROTOBUF + message_field(1, names) + message_field(2, _message(table["messages"], index, found))


def _message(messages: Any, index: int, found: dict[str, Any]) -> bytes:
    data = b""
    for number, name, form, *inner in messages[index]:
        value = found if not name else found.get(name)
        if value is None:
            continue
        letter = form[0]
        if "[" in form:
            data += b"".join([_field(messages, number, letter, each, inner) for each in value])
        elif "{" in form:
            for key in sorted(value):
                entry = bytes_field(1, key.encode()) + _field(messages, 2, letter, value[key], inner)
                data += message_field(number, entry)
        else:
            data += _field(messages, number, letter, value, inner)
    return data


def _field(messages: Any, number: int, letter: str, value: Any, inner: list[int]) -> bytes:
    if letter in "ib":
        return varint_field(number, int(value))
    if letter == "m":
        return message_field(number, _message(messages, inner[0], value))
    if letter == "t":
        return message_field(number, varint_field(1, int(datetime.fromisoformat(value).timestamp())))
    if letter == "q":
        return message_field(number, bytes_field(1, value.encode()))
    if letter == "o" and isinstance(value, int):
        return message_field(number, varint_field(2, value))
    if letter == "o":
        return message_field(number, varint_field(1, 1) + bytes_field(3, value.encode()))
    return bytes_field(number, base64.b64decode(value) if letter == "y" else value.encode())


def objects(pods: int = 120) -> Iterator[tuple[str, bytes]]:
    """Yield the keys and values under /registry. The result is the same on every call."""
    rng = random.Random(7)

    def meta(name: str, namespace: str = "", **more: Any) -> dict[str, Any]:
        created = CREATED + timedelta(minutes=rng.randrange(100_000))
        uid = str(uuid.UUID(int=rng.getrandbits(128), version=4))
        fields = {"name": name, "uid": uid, "creationTimestamp": created.isoformat(), **more}
        return fields | ({"namespace": namespace} if namespace else {})

    def row(kind: str, namespace: str, found: dict[str, Any]) -> tuple[str, bytes]:
        where = f"/{namespace}" if namespace else ""
        return f"/registry/{kind}{where}/{found['metadata']['name']}", stored(found)

    for name in ("default", "kube-system", "monitoring", "shop"):
        found = {"apiVersion": "v1", "kind": "Namespace", "metadata": meta(name), "status": {"phase": "Active"}}
        yield row("namespaces", "", found)
    for name in NODES:
        capacity = {"cpu": "16", "memory": "64Gi", "pods": "110"}
        spec = {"podCIDR": f"10.244.{name[-1]}.0/24"}
        status = {"capacity": capacity, "nodeInfo": {"kubeletVersion": "v1.36.1", "osImage": "Debian GNU/Linux 13"}}
        found = {"apiVersion": "v1", "kind": "Node", "metadata": meta(name), "spec": spec, "status": status}
        yield row("minions", "", found)
    for name in SHOP:
        labels = {"app.kubernetes.io/name": name, "app.kubernetes.io/part-of": "shop"}
        template = {"metadata": {"labels": labels}, "spec": {"containers": [container(name)]}}
        spec = {"replicas": 3, "selector": {"matchLabels": labels}, "template": template}
        metadata = meta(name, "shop", labels=labels, annotations={"deployment.kubernetes.io/revision": "14"})
        status = {"replicas": 3, "readyReplicas": 3, "observedGeneration": 14}
        found = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec, "status": status}
        yield row("deployments", "shop", found)
        ports = [{"name": "http", "port": 80, "targetPort": "http", "protocol": "TCP"}]
        spec = {
            "selector": labels,
            "type": "ClusterIP",
            "clusterIP": f"10.96.0.{10 + SHOP.index(name)}",
            "ports": ports,
        }
        yield row(
            "services/specs",
            "shop",
            {"apiVersion": "v1", "kind": "Service", "metadata": meta(name, "shop"), "spec": spec},
        )
        secret = {"username": name, "password": f"{rng.getrandbits(80):x}"}
        data = {key: base64.b64encode(value.encode()).decode() for key, value in secret.items()}
        found = {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": meta(f"{name}-db", "shop"),
            "data": data,
            "type": "Opaque",
        }
        yield row("secrets", "shop", found)
        settings = json.dumps({"log": "info", "currency": "EUR", "workers": 4}, indent=2)
        found = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": meta(name, "shop"),
            "data": {"settings.json": settings},
        }
        yield row("configmaps", "shop", found)
    for name in ("nodes", "pods", "etcd", "ingress", "volumes", "apiserver"):
        panels = [{"id": number, "title": f"{name} {number}", "type": "timeseries"} for number in range(40)]
        data = {f"{name}.json": json.dumps({"title": name, "panels": panels}, indent=1)}
        found = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": meta(f"dashboard-{name}", "monitoring"),
            "data": data,
        }
        yield row("configmaps", "monitoring", found)
    for name in SHOP:
        release = base64.b64encode(rng.randbytes(3000 + rng.randrange(3000))).decode()
        labels = {"owner": "helm", "status": "deployed"}
        metadata = meta(f"sh.helm.release.v1.{name}.v14", "shop", labels=labels)
        found = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"release": release}}
        yield row("secrets", "shop", found | {"type": "helm.sh/release.v1"})
    for number in range(pods):
        app = SHOP[number % len(SHOP)]
        name = f"{app}-{rng.getrandbits(36):09x}-{rng.getrandbits(20):05x}"
        labels = {"app.kubernetes.io/name": app, "pod-template-hash": name.split("-")[1]}
        spec = {"nodeName": NODES[number % len(NODES)], "restartPolicy": "Always", "containers": [container(app)]}
        status = {"phase": "Running", "podIP": f"10.244.{number % 6 + 1}.{number % 250 + 2}", "qosClass": "Burstable"}
        found = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": meta(name, "shop", labels=labels),
            "spec": spec,
            "status": status,
        }
        yield row("pods", "shop", found)
    for node in NODES:
        spec = {"holderIdentity": node, "leaseDurationSeconds": 40}
        found = {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": meta(node, "kube-node-lease"),
            "spec": spec,
        }
        yield row("leases", "kube-node-lease", found)
    for number in range(2 * pods):
        app = SHOP[number % len(SHOP)]
        found = {
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": meta(f"{app}.{rng.getrandbits(64):016x}", "shop"),
            "involvedObject": {"kind": "Deployment", "namespace": "shop", "name": app},
            "reason": "ScalingReplicaSet",
            "message": f"Scaled up replica set {app}-{rng.getrandbits(36):09x} to 3",
            "type": "Normal",
            "count": 1,
        }
        yield row("events", "shop", found)


def container(name: str) -> dict[str, Any]:
    """Return a container spec for a pod."""
    return {
        "name": name,
        "image": f"registry.example.com/shop/{name}:2.14.3",
        "ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}],
        "env": [{"name": "DB_HOST", "value": "db.shop.svc"}, {"name": "DB_PASSWORD", "value": "only-in-a-picture"}],
        "resources": {"requests": {"cpu": "250m", "memory": "256Mi"}, "limits": {"memory": "512Mi"}},
        "imagePullPolicy": "IfNotPresent",
    }
