"""`quorate undo` restores a deleted Kubernetes namespace, and `quorate restore --to` restores a whole cluster."""

from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from quorate.client import BlockingClient
from tests.compat.kubernetes.plane import ControlPlane
from tests.compat.kubernetes.record import OBJECTS
from tests.e2e.backup.harness import AgentProcess, backing_up, fails, member_flags, succeeds
from tests.support.oracle import Member, running
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

KINDS = "configmaps,secrets,serviceaccounts,services,deployments,replicasets,pods,widgets"
MANIFESTS = """
{apiVersion: v1, kind: Namespace, metadata: {name: NAME}}
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: NAME}, data: {color: red}}
{apiVersion: v1, kind: Secret, metadata: {name: login, namespace: NAME}, stringData: {password: example}}
{apiVersion: v1, kind: Service, metadata: {name: web, namespace: NAME}, spec: {ports: [{port: 80}]}}
{apiVersion: example.com/v1, kind: Widget, metadata: {name: big, namespace: NAME}, spec: {size: 9}}
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: NAME}, spec: {replicas: 2, \
selector: {matchLabels: {app: web}}, \
template: {metadata: {labels: {app: web}}, spec: {containers: [{name: a, image: "a:1"}]}}}}
"""


@pytest.fixture(scope="module", params=["quorate", "3.7"])
def member(request: pytest.FixtureRequest) -> Iterator[Member]:
    with running(request.param) as member:
        yield member


@pytest.fixture(scope="module")
def agent(member: Member, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AgentProcess]:
    with backing_up(tmp_path_factory.mktemp("backup") / "archive", member.endpoint) as agent:
        yield agent


@pytest.fixture(scope="module")
def plane(member: Member, agent: AgentProcess) -> Iterator[ControlPlane]:
    with ControlPlane(member.url, controllers=True) as plane:
        plane.create([next(part for part in OBJECTS.read_text().split("\n---\n") if "widgets.example.com" in part)])
        plane.kubectl("wait", "--for=condition=Established", "crd/widgets.example.com")
        for name in ("shop", "shop2"):
            plane.create([f"# {name}\n{line}" for line in MANIFESTS.replace("NAME", name).strip().splitlines()])
        # Wait for 10 objects in each namespace: the five created above, plus the ReplicaSet, two pods, service account
        # and ConfigMap that the controllers add.
        until(lambda: len(objects(plane, "-n", "shop")) == len(objects(plane, "-n", "shop2")) == 10, 120)
        yield plane


def objects(plane: ControlPlane, *where: str) -> list[str]:
    """Return the identity and the content of the objects, as the API server shows them."""
    columns = "KIND:.kind,NAME:.metadata.name,UID:.metadata.uid,DATA:.data,SPEC:.spec"
    lines = plane.kubectl("get", KINDS, *where, "--no-headers", f"--output=custom-columns={columns}").splitlines()
    return sorted(" ".join(line.split()) for line in lines if line.strip())


def checkpoint(agent: AgentProcess) -> str:
    """Wait until the backup agent has received all writes so far, and return the current time."""
    agent.settle()
    return datetime.now(UTC).isoformat()


def delete_namespace(plane: ControlPlane, name: str) -> None:
    plane.kubectl("delete", "namespace", name, "--timeout=120s")
    assert objects(plane, "-n", name) == []


@pytest.mark.parametrize("source", ["cluster", "archive", "snapshot"])
def test_undo_restores_deleted_namespace(member: Member, agent: AgentProcess, plane: ControlPlane, source: str) -> None:
    before, moment, file = objects(plane, "-n", "shop"), checkpoint(agent), f"{member.owned}/{source}.db"
    assert member.etcdctl("snapshot", "save", file).returncode == 0
    with BlockingClient(member.endpoint, timeout_s=30) as client:
        revision = client.range("none").header.revision
        delete_namespace(plane, "shop")
        # Restart the controllers before the undo, as Quorate's manual requires. Otherwise the Kubernetes garbage
        # collector would still treat the restored Deployment as deleted.
        plane.restart_controllers()
        plane.kubectl("create", "configmap", f"later-{source}", "-n", "shop2")
        plane.kubectl("patch", "configmap/settings", "-n", "shop2", "-p", f'{{"data": {{"color": "{source}"}}}}')
        others = objects(plane, "-n", "shop2")
        command = ("undo", f"--endpoints={member.endpoint}", "--namespace=shop", "--yes")
        if source == "archive":
            agent.settle()
            client.compact(agent.history().head.revision, physical=True)
            assert "is compacted" in fails(*command, f"--revision={revision}")
            output = succeeds(*command, f"--to={moment}", f"--from={agent.archive}")
        else:
            output = succeeds(*command, f"--revision={revision}" if source == "cluster" else f"--from={file}")
    assert f"from the {source}" in output
    until(lambda: objects(plane, "-n", "shop") == before, 60, lambda: (objects(plane, "-n", "shop"), before))
    assert plane.api("GET", "/api/v1/namespaces/shop")["status"]["phase"] == "Active"
    # Check that the restored namespace is active: if so, a controller recreates the deleted service account.
    plane.kubectl("delete", "serviceaccount/default", "-n", "shop")
    until(lambda: len(objects(plane, "-n", "shop")) == len(before), 120)
    assert [line for line in set(before) - set(objects(plane, "-n", "shop")) if "ServiceAccount" not in line] == []
    assert objects(plane, "-n", "shop2") == others
    plane.kubectl("create", "configmap", f"after-{source}", "-n", "shop")


def test_point_in_time_restore_recovers_all_kubernetes_objects(
    member: Member, agent: AgentProcess, plane: ControlPlane
) -> None:
    before, moment = objects(plane, "--all-namespaces"), checkpoint(agent)
    plane.kubectl("delete", "crd/widgets.example.com")
    plane.kubectl("delete", "deployments,secrets", "--all", "--all-namespaces")
    plane.kubectl("create", "configmap", "too-late", "-n", "default")
    seen = int(plane.api("GET", "/api/v1/configmaps")["metadata"]["resourceVersion"])
    agent.settle()
    plane.stop()
    agent.stop()
    member.kill()

    member.data_dir += "-restored"
    succeeds("restore", agent.archive, f"--to={moment}", *member_flags(member))
    member.start()
    plane.start()
    assert objects(plane, "--all-namespaces") == before
    assert int(plane.api("GET", "/api/v1/configmaps")["metadata"]["resourceVersion"]) > seen
    plane.kubectl("scale", "deployment/web", "--replicas=3", "-n", "shop")
    until(lambda: len(plane.api("GET", "/api/v1/namespaces/shop/pods")["items"]) == 3, 120)
