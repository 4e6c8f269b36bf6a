"""The API server validates what the chart renders, in dry runs. It has no definitions of custom resources."""

import json

import pytest

from tests.cluster.shell import sh
from tests.e2e.deploy.chart_values import VARIANTS
from tests.e2e.deploy.helm import built_in, render, spec


@pytest.fixture(scope="module")
def namespace(worker_id):
    """A namespace with a JWT key for the chart to inherit, and an account for pods."""
    name = f"rendering-{worker_id}"
    sh(f"""
        kubectl create namespace {name}
        kubectl -n {name} create secret generic app-etcd-jwt-token --from-literal=jwt-token.pem=key
        kubectl -n {name} create serviceaccount existing""")
    yield name
    sh(f"kubectl delete namespace {name}")


def pod_and_claims(statefulset):
    """Return what the controller would create, which the API server checks more strictly than the templates."""
    claims = statefulset.get("volumeClaimTemplates", [])
    template = statefulset["template"]
    # Admission requires that a pod's account and classes exist.
    member = template["spec"] | {"serviceAccountName": "existing", "priorityClassName": None, "runtimeClassName": None}
    member["volumes"] = member["volumes"] + [{"name": claim["metadata"]["name"], "emptyDir": {}} for claim in claims]
    return [
        {"apiVersion": "v1", "kind": "Pod", "metadata": template["metadata"] | {"name": "member"}, "spec": member},
        *({"apiVersion": "v1", "kind": "PersistentVolumeClaim"} | claim for claim in claims),
    ]


@pytest.mark.parametrize("name", VARIANTS)
def test_the_api_server_accepts_every_object(name, namespace, tmp_path):
    # With lookups the chart inherits the JWT key, but Helm would refuse the custom resources of other variants.
    lookups = ["--dry-run=server", "--take-ownership"] if name == "defaults" else []
    objects = render(VARIANTS[name], flags=[f"--namespace={namespace}", *lookups])
    assert (("Secret", "app-etcd-jwt-token") in objects) == bool(lookups)
    items = built_in(objects) + pod_and_claims(spec(objects, "StatefulSet"))
    (tmp_path / "objects.json").write_text("\n".join(map(json.dumps, items)))
    flags = "--server-side --dry-run=server --validate=strict"
    accepted = sh(f"kubectl -n {namespace} apply {flags} -f objects.json", cwd=tmp_path)
    assert accepted.count("(server dry run)") == len(items)
