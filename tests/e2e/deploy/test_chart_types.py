"""A chart value of the wrong type is refused or converted."""

import json
import re

import pytest
import yaml

from tests.e2e.deploy.chart_values import VARIANTS
from tests.e2e.deploy.helm import CHART, evaluate, helm, pod, render, variables

pytestmark = pytest.mark.tier("ci")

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
# Each feature's switch, and a value that is read only while the feature is on.
FEATURES = {
    "audit.enabled": "audit.maxBytes",
    "auth.client.secureTransport": "auth.client.certFilename",
    "auth.rbac.create": "auth.rbac.rootPassword",
    "auth.token.enabled": "auth.token.ttl",
    "livenessProbe.enabled": "livenessProbe.periodSeconds",
    "metrics.enabled": "metrics.podAnnotations",
    "metrics.serviceMonitor.enabled": "metrics.serviceMonitor.interval",
    "networkPolicy.enabled": "networkPolicy.extraIngress",
    "pdb.create": "pdb.maxUnavailable",
    "persistence.enabled": "persistence.size",
    "persistentVolumeClaimRetentionPolicy.enabled": "persistentVolumeClaimRetentionPolicy.whenDeleted",
    "podSecurityContext.enabled": "podSecurityContext.runAsUser",
    "service.enabled": "service.ports.client",
    "serviceAccount.create": "serviceAccount.labels",
    "tls.certManager.enabled": "tls.certManager.issuerRef",
    "volumePermissions.enabled": "volumePermissions.resources",
}


def as_flags(values):
    return [f"--set-json={path}={json.dumps(value)}" for path, value in values.items()]


def schema_errors(values):
    return helm("template", CHART, *as_flags(values), status=1).partition("schema(s)")[2].replace("/", ".")


def has_type(path):
    node = SCHEMA
    for key in path.split("."):
        conditional = node.get("then") or node.get("else", {})
        properties = node.get("properties", {}) | conditional.get("properties", {})
        node = properties.get(key) or node.get("additionalProperties", {})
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
    refusal = schema_errors(WRONG)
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


@pytest.mark.parametrize(("on", "off"), [(True, False), ("tRuE", "fAlSe")])
def test_a_value_has_a_type_only_while_its_feature_is_on(on, off):
    wrong = {path: [1] for path in [*FEATURES.values(), "backup.keep", "nodeAffinityPreset.key"]}
    disabled = dict.fromkeys(FEATURES, off)
    assert render(flags=as_flags(disabled | wrong)) == render(flags=as_flags(disabled))
    refusal = schema_errors(
        dict.fromkeys(FEATURES, on) | {"backup.url": "/b", "nodeAffinityPreset.type": "soft"} | wrong
    )
    assert [path for path in wrong if path not in refusal] == []


def test_simple_tokens_ignore_the_values_for_jwt():
    assert render("auth: {token: {type: simple, ttl: 600}}") == render()


def test_a_feature_that_is_on_by_default_or_by_an_alias_keeps_its_types():
    wrong = {"service.port": [1], "auth.rbac.rootPassword": [1]}
    refusal = schema_errors({"service.enabled": None, "auth.rbac.create": False, "auth.rbac.enabled": True} | wrong)
    assert [path for path in wrong if path not in refusal] == []


def test_unusual_forms_of_scalars_render_like_the_usual_forms():
    names = ["auth.rbac.rootPassword", "replicaCount", "audit.enabled", "containerSecurityContext.runAsNonRoot"]
    unusual = dict(zip(names, [True, "05", "tRuE", "fAlSe"], strict=True))
    usual = dict(zip(names, ["true", 5, True, False], strict=True))
    assert render(flags=as_flags(unusual)) == render(flags=as_flags(usual))
    assert "terminationGracePeriodSeconds" in schema_errors(
        {"terminationGracePeriodSeconds": "08"}
    )  # Helm would read 0


def test_a_list_or_map_in_a_variable_becomes_json_unless_etcd_would_misread_it():
    found = variables(
        "extraEnvVars: [{name: ETCD_LOG_ROTATION_CONFIG_JSON, value: {maxsize: 1}}, {name: A, value: [b]}]"
    )
    assert (found["ETCD_LOG_ROTATION_CONFIG_JSON"], found["A"]) == ('{"maxsize":1}', '["b"]')
    assert "extraEnvVars" in schema_errors({"extraEnvVars": [{"name": "ETCD_CORS", "value": ["a"]}]})
