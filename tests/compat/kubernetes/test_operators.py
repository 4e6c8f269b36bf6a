"""Common Kubernetes operations behave the same on three Quorate members and on three upstream etcd members."""

import itertools
import json
import re
import signal
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path
from typing import Any

import pytest

from quorate.client import BlockingClient, TlsOptions
from quorate.ops.keys.rendering import document
from quorate.ops.probe.metrics import Metrics
from tests.compat.kubernetes.plane import ControlPlane
from tests.compat.kubernetes.record import OBJECTS
from tests.support.certificates import Authority
from tests.support.cluster import metric_sum
from tests.support.oracle import Member, environment, upstream_release
from tests.support.tls_members import TlsCluster, client_context, https_get, tls_cluster
from tests.support.waiting import until as until_soon

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

# These API server errors are expected, because they also occur with upstream etcd: when the leader is lost, after a
# compaction and at shutdown.
EXPECTED_ERRORS = re.compile(
    "grpc: addrConn.createTransport failed to connect|connection refused|error reading from server: EOF|"
    "etcdserver: request timed out|required revision has been compacted|compact failed: context canceled"
)
ROLLING_RESTARTS = 10
WRITERS = 8
MANIFEST = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: default}
spec:
  replicas: 5
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: a, image: "a:1"}]}}
"""
ENCRYPTION = """
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers: [{secretbox: {keys: [{name: k1, secret: AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=}]}}, {identity: {}}]
"""


# The etcd flags that kubeadm sets. TlsCluster adds the certificate flags.
ETCD_FLAGS = [
    "--feature-gates=InitialCorruptCheck=true",
    "--watch-progress-notify-interval=5s",
    "--snapshot-count=10000",
]


@pytest.fixture(scope="module", params=["quorate", "3.7"])
def members(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsCluster]:
    authority = Authority(tmp_path_factory.mktemp("certificates"))
    server, client = authority.issue("server", "etcd"), authority.issue("client", "client", uses=("client",))
    with tls_cluster([request.param] * 3, authority, server, client, ETCD_FLAGS) as members:
        assert isinstance(members, TlsCluster)
        yield members


@pytest.fixture(scope="module")
def flags(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """The API server's flags, except those for its etcd connection."""
    encryption = tmp_path_factory.mktemp("kubernetes") / "encryption.yaml"
    encryption.write_text(ENCRYPTION)
    return ["--etcd-compaction-interval=10s", "--event-ttl=10s", f"--encryption-provider-config={encryption}"]


@pytest.fixture(scope="module")
def plane(members: TlsCluster, flags: list[str]) -> Iterator[ControlPlane]:
    endpoints = ",".join([member.url for member in members.members])
    keys = [f"--etcd-certfile={members.client.cert}", f"--etcd-keyfile={members.client.key}"]
    with ControlPlane(endpoints, *flags, f"--etcd-cafile={members.authority.cert}", *keys, controllers=True) as plane:
        yield plane


def until(condition: Callable[[], bool]) -> None:
    """Wait for a condition, with a timeout that is long enough for Kubernetes controllers."""
    until_soon(condition, 120)


def names(plane: ControlPlane, path: str) -> list[str]:
    return [each["metadata"]["name"] for each in plane.api("GET", path)["items"]]


def config_map(namespace: str, name: str, **data: str) -> dict[str, Any]:
    return {"kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace}, "data": data}


def test_deployment_is_rolled_out_and_garbage_collected(plane: ControlPlane) -> None:
    pods = "/api/v1/namespaces/default/pods"
    plane.create([MANIFEST])
    until(lambda: len(names(plane, pods)) == 5)
    plane.kubectl("set", "image", "deployment/web", "a=a:2")
    until(lambda: len(names(plane, "/apis/apps/v1/namespaces/default/replicasets")) == 2)
    plane.kubectl("scale", "deployment/web", "--replicas=2")
    plane.kubectl("delete", "deployment/web")
    until(lambda: not names(plane, pods))


def test_server_side_apply_reports_field_conflict(plane: ControlPlane) -> None:
    first, second = (json.dumps({"apiVersion": "v1", **config_map("default", "shared", a=value)}) for value in "12")
    apply = ("apply", "--server-side", "-f", "-")
    plane.kubectl(*apply, "--field-manager=one", stdin=first)
    plane.kubectl(*apply, "--field-manager=two", stdin=second, status=1)
    plane.kubectl(*apply, "--field-manager=two", "--force-conflicts", stdin=second)
    assert plane.api("GET", "/api/v1/namespaces/default/configmaps/shared")["data"] == {"a": "2"}


def test_a_custom_resource_is_watched_from_a_revision(plane: ControlPlane) -> None:
    definition = next(part for part in OBJECTS.read_text().split("\n---\n") if "widgets.example.com" in part)
    plane.create([definition])
    plane.kubectl("wait", "--for=condition=Established", "crd/widgets.example.com")
    path = "/apis/example.com/v1/namespaces/default/widgets"
    until(lambda: "items" in plane.api("GET", path, status=None))
    revision = plane.api("GET", path)["metadata"]["resourceVersion"]
    widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "a"}, "spec": {}}
    created = plane.api("POST", path, widget)
    assert created["spec"] == {"size": 3}
    plane.api("PUT", f"{path}/a", {**created, "spec": {"size": 4}})
    plane.api("DELETE", f"{path}/a")
    seen = plane.text("GET", f"{path}?watch=1&timeoutSeconds=3&resourceVersion={revision}").splitlines()
    assert [json.loads(line)["type"] for line in seen] == ["ADDED", "MODIFIED", "DELETED"]


def test_all_pages_of_paginated_list_come_from_same_revision(plane: ControlPlane) -> None:
    plane.api("POST", "/api/v1/namespaces", {"metadata": {"name": "pages"}})
    path = "/api/v1/namespaces/pages/configmaps"
    for number in range(120):
        plane.api("POST", path, config_map("pages", f"c-{number:03}"))
    page = plane.api("GET", f"{path}?limit=50")
    found = page["items"]
    plane.api("DELETE", f"{path}/c-119")
    while token := page["metadata"].get("continue"):
        page = plane.api("GET", f"{path}?limit=50&continue={token}")
        found += page["items"]
    listed = [each["metadata"]["name"] for each in found]
    assert [name for name in listed if name[:2] == "c-"] == [f"c-{number:03}" for number in range(120)]


def test_api_server_uses_range_stream(plane: ControlPlane, members: TlsCluster) -> None:
    """Kubernetes uses RangeStream of etcd 3.7 to fill its caches at startup."""
    if "EtcdRangeStream" not in plane.text("GET", "/metrics"):
        pytest.skip("this Kubernetes does not ask for streams")
    begun = 0.0
    context = client_context(members.authority, members.client)
    for member in members.running():
        found = Metrics(https_get(member.client_port, "/metrics", context)[1].decode())
        begun += found.parts("grpc_server_started_total", "grpc_method").get("RangeStream", 0)
    assert begun


def test_secrets_are_encrypted_and_events_expire(plane: ControlPlane, members: TlsCluster) -> None:
    namespace = "/api/v1/namespaces/default"
    plane.api("POST", f"{namespace}/events", {"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}})
    plane.api("POST", f"{namespace}/secrets", {"metadata": {"name": "s"}, "stringData": {"a": "lovelace"}})
    tls = TlsOptions(*map(str, (members.authority.cert, members.client.cert, members.client.key)))
    with BlockingClient(members.leader().endpoint, tls=tls) as client:
        (pair,) = client.range("/registry/secrets/default/s").kvs
        assert document(pair.value) == "# encrypted by the API server: provider secretbox v1, key k1\n"
        assert plane.api("GET", f"{namespace}/secrets/s")["data"] == {"a": "bG92ZWxhY2U="}
        until(lambda: not client.range("/registry/events/default/e").kvs)


def test_deleting_namespace_deletes_its_objects(plane: ControlPlane) -> None:
    plane.api("DELETE", "/api/v1/namespaces/pages")
    until(lambda: plane.api("GET", "/api/v1/namespaces/pages", status=None).get("reason") == "NotFound")
    assert names(plane, "/api/v1/namespaces/pages/configmaps") == []


def test_no_created_object_is_lost_when_leader_is_killed(plane: ControlPlane, members: TlsCluster) -> None:
    path = "/api/v1/namespaces/default/configmaps"
    created: list[str] = []
    ended = threading.Event()

    def create(worker: int) -> None:
        for number in itertools.count():
            if ended.is_set():
                return
            name = f"under-load-{worker}-{number}"
            if plane.api("POST", path, config_map("default", name, a="x" * 500), status=None)["kind"] == "ConfigMap":
                created.append(name)

    workers = [threading.Thread(target=create, args=(number,)) for number in range(4)]
    for worker in workers:
        worker.start()
    try:
        until(lambda: len(created) > 50)
        leader = members.leader()
        leader.kill()
        before = len(created)
        until(lambda: len(created) > before + 100)
        leader.start()
    finally:
        ended.set()
        for worker in workers:
            worker.join()
    assert set(created) <= set(names(plane, path))


def contents(plane: ControlPlane) -> dict[str, str]:
    """Return the resource versions of all ConfigMaps, ClusterRoles and Namespaces, by UID."""
    found = {}
    for path in ("/api/v1/configmaps", "/apis/rbac.authorization.k8s.io/v1/clusterroles", "/api/v1/namespaces"):
        for each in plane.api("GET", path)["items"]:
            found[each["metadata"]["uid"]] = each["metadata"]["resourceVersion"]
    return found


def test_objects_survive_api_server_restart(plane: ControlPlane) -> None:
    before = contents(plane)
    plane.stop()
    plane.start()
    assert contents(plane) == before


def test_objects_survive_snapshot_restore(
    plane: ControlPlane, members: TlsCluster, flags: list[str], tmp_path: Path
) -> None:
    before = contents(plane)
    member = members.leader()
    members.ctl(member, "snapshot", "save", f"{tmp_path}/snapshot")
    restored = Member(member.kind)
    words = ["snapshot", "restore", f"{tmp_path}/snapshot", f"--data-dir={restored.data_dir}", "--name=m1"]
    words += [f"--initial-cluster=m1={restored.peer_url}", f"--initial-advertise-peer-urls={restored.peer_url}"]
    quorate = [sys.executable, "-m", "quorate.cli.etcdutl.main"]
    command = quorate if member.kind == "quorate" else [upstream_release(member.kind, "etcdutl")]
    subprocess.run([*command, *words], check=True, capture_output=True, env=environment())
    try:
        restored.start()
        with ControlPlane(restored.url, *flags) as other:
            assert contents(other) == before
    finally:
        restored.close()


def test_api_server_logs_no_unexpected_storage_errors(plane: ControlPlane) -> None:
    lines = [line for line in plane.log().splitlines() if line[:1] in "WE" and re.search(r"etcd|storage/|grpc", line)]
    unknown = [line for line in lines if not EXPECTED_ERRORS.search(line)]
    assert not unknown, "\n".join(unknown)


def restart_under_load(member: Member) -> None:
    """Restart a member with SIGTERM, and wait until the API server has reconnected and writes through it."""
    member.stop(signal.SIGTERM, timeout=60)
    member.start()
    until(lambda: metric_sum(member, "grpc_server_started_total", grpc_method="Txn") >= 10)


# This test follows the check of the API server's log, because upstream etcd causes more errors here.
def test_writers_without_retries_survive_rolling_restarts(
    plane: ControlPlane, members: TlsCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    """No acknowledged write is lost. With Quorate, no write fails either."""
    plane.api("POST", "/api/v1/namespaces", {"metadata": {"name": "restarts"}})
    path = "/api/v1/namespaces/restarts/configmaps"
    created: list[str] = []
    errors: list[str] = []
    ended = threading.Event()

    def create(worker: int) -> None:
        for number in itertools.count():
            if ended.wait(0.05):
                return
            name = f"c-{worker}-{number}"
            try:
                response = plane.api("POST", path, config_map("restarts", name), status=None)
            except (OSError, HTTPException, ValueError) as error:
                response = {"kind": "Status", "message": repr(error)}
            if response["kind"] == "ConfigMap":
                created.append(name)
            else:
                errors.append(response["message"])

    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(create, number) for number in range(WRITERS)]
        try:
            until(lambda: len(created) > WRITERS)
            for _ in range(ROLLING_RESTARTS):
                leader = members.leader()
                for member in sorted(members.members, key=lambda member: member is leader):
                    restart_under_load(member)
        finally:
            ended.set()
    for writer in writers:
        writer.result()
    is_quorate = members.members[0].kind == "quorate"
    with capsys.disabled():
        outcome = f"{len(errors)} of {len(errors) + len(created)} writes failed in {ROLLING_RESTARTS} rolling restarts"
        print(f"\n{'Quorate' if is_quorate else 'etcd'}: {outcome}")
        for text, count in Counter(errors).most_common():
            print(f"{count:6} {text}")
    assert not set(created) - set(names(plane, path))
    if is_quorate:
        assert not errors
