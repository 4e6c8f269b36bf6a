"""A chart value of the wrong type is refused or converted."""

import json
import re

import pytest
import yaml

from tests.e2e.deploy.chart_values import VARIANTS
from tests.e2e.deploy.helm import CHART, evaluate, helm, pod, render, variables

pytestmark = pytest.mark.long

SCHEMA = json.loads((CHART / "values.schema.json").read_text())
WRONG = {
    "terminationGracePeriodSeconds": "60s",
    "minReadySeconds": "010",
    "replicaCount": "three",
    "pdb.maxUnavailable": 1.5,
    "readinessProbe.initialDelaySeconds": "35s",
    "podSecurityContext.runAsUser": "etcd",
    "autoCompactionRetention": ["1h"],
    "auth.rbac.rootPassword": 12345678901234567890,
    "auth.token.ttl": 600,
    "auth.token.type": "other",
    "backup.keep": {"all": "2d"},
    "backup.url": ["/a", "/b"],
    "audit": True,
    "image": "repository:\N{NO-BREAK SPACE}quorate",
    "extraEnvVars": {"ETCD_LOG_LEVEL": "debug"},
    "extraDeploy": {"kind": "Secret"},
    "podLabels": "team=a",
    "commonLabels": {"example": {"com/team": "a"}},
    "sidecars": {"name": "a"},
    "tolerations": ["dedicated"],
}


def has_type(path):
    node = SCHEMA
    for key in path.split("."):
        node = node.get("properties", {}).get(key) or node.get("additionalProperties", {})
        if "$ref" in node:
            node = SCHEMA["definitions"][node["$ref"].rpartition("/")[2]]
    return bool(node)


def paths(section, prefix=""):
    for key, value in section.items():
        yield prefix + key
        if isinstance(value, dict):
            yield from paths(value, f"{prefix}{key}.")


def test_every_value_that_the_chart_documents_knows_or_reads_has_a_type():
    found = set(paths(yaml.safe_load((CHART / "values.yaml").read_text())))
    for prefix, names in evaluate('include "quorate.known" . | fromYaml').items():
        found.update(prefix + name for name in names.split())
    for template in CHART.glob("templates/*"):
        text = template.read_text().replace(").", ".")
        for variable, section in re.findall(r"(\$\w+) := (\.Values[.\w]+) -?}}", text):
            text = text.replace(f"{variable}.", f"{section}.")
        found.update(re.findall(r'(?:\.Values\.|"quorate.on" \(list \S+ ")([.\w]+)', text))
    assert {"initialClusterState", "defrag.enabled", "global.security", "service.clusterIP"} < found
    assert [path for path in found if not has_type(path)] == ["enabled"]  # only a parent chart reads it


def test_the_refusal_names_every_value_of_a_wrong_type():
    flags = [f"--set-json={path}={json.dumps(value)}" for path, value in WRONG.items()]
    refusal = helm("template", CHART, *flags, status=1).partition("schema(s)")[2].replace("/", ".")
    assert [path for path in WRONG if path not in refusal] == []


def test_a_template_that_yields_no_map_of_labels_is_refused():
    values = "{image: {repository: quorate}, podLabels: '{{ .Chart.Name }}'}"
    assert 'must be a YAML map, but "etcd"' in helm("template", CHART, values=values, status=1)


def test_lists_are_joined_with_the_separator_of_their_setting():
    found = variables("""
        backup: {url: /b, recipient: [age1a, age1b], keep: ["all:2d", "daily:30d"]}
        audit: {enabled: true, rules: ["skip method=Put,Txn", skip user=a]}""")
    assert found["ETCD_BACKUP_RECIPIENT"] == "age1a,age1b"
    assert found["ETCD_BACKUP_KEEP"] == "all:2d,daily:30d"
    assert found["ETCD_AUDIT_LOG_RULES"] == "skip method=Put,Txn; skip user=a"


def test_scalars_get_the_type_that_kubernetes_expects():
    member = pod(render(VARIANTS["quoted"]))
    (container,) = member["containers"]
    assert (member["terminationGracePeriodSeconds"], member["serviceAccountName"]) == (60, "123")
    assert container["readinessProbe"]["initialDelaySeconds"] == 35
    assert container["securityContext"].items() > {"runAsUser": 1000680000, "runAsNonRoot": True}.items()
    (term,) = member["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert term["preference"]["matchExpressions"][0]["values"] == ["1000000"]


def test_an_empty_value_of_another_type_means_unset():
    empty = """
        tolerations: {}
        podAnnotations: []
        extraEnvVars: ""
        priorityClassName: false
        volumePermissions: false
        backup: {url: /b, recipient: [], keep: null}"""
    assert render(empty) == render("backup: {url: /b}")
