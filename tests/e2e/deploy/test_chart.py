"""Lint and render the Helm chart. tests/containers/chart runs it."""

import json
import re
import shutil

import kubernetes_validate
import pytest
import yaml

from quorate.version import IMAGE_TAG, VERSION
from tests.e2e.deploy.helm import CHART, helm, render
from tests.support.oracle import ROOT

pytestmark = pytest.mark.long

EVERYTHING = """
tls: {certManager: {enabled: true, extraDnsNames: [etcd.example.com]}}
auth: {rbac: {create: true}, client: {enableAuthentication: true}, token: {privateKey: {existingSecret: jwt}}}
backup: {url: "s3://b/a?endpoint=http://s3", existingSecret: s3, recipient: age1x, identitySecret: key, keep: "all:2d"}
audit: {enabled: true, rules: 'skip prefix="/a: #b"'}
metrics: {serviceMonitor: {enabled: true, labels: {release: prometheus}}}
networkPolicy: {allowExternal: false, extraIngress: [{ports: [{port: 2379}]}]}
image: {pullSecrets: [one, {name: two}]}
extraEnvVarsCM: settings
extraVolumes: [{name: archive, persistentVolumeClaim: {claimName: archive}}]
extraVolumeMounts: [{name: archive, mountPath: /archive}]
"""
# The kinds of values that each parent chart passes, including its own.
PARENTS = {
    "milvus": """
        name: etcd
        pdb: {create: false}
        service: {type: ClusterIP, port: 2379, peerPort: 2380}
        auth: {rbac: {enabled: false, create: false}, token: {enabled: false}}
        persistence: {storageClass: null, accessMode: ReadWriteOnce, size: 10Gi}
        readinessProbe: {enabled: true, periodSeconds: 20, timeoutSeconds: 10}
        autoCompactionMode: revision
        autoCompactionRetention: "1000"
        extraEnvVars: [{name: ETCD_QUOTA_BACKEND_BYTES, value: "4294967296"}]""",
    "apisix": """
        prefix: /apisix
        auth: {rbac: {create: true, rootPassword: secret}, tls: {enabled: false, verify: true}}
        containerSecurityContext: {enabled: false}
        autoCompactionRetention: 1h""",
    "mayastor": """
        podLabels: {app: etcd}
        client: {secureTransport: false}
        persistence: {storageClass: local, reclaimPolicy: Delete}
        autoCompactionRetention: 100
        volumePermissions: {enabled: true}
        podAntiAffinityPreset: hard
        tolerations: [{operator: Exists}]
        priorityClassName: high
        service: {type: NodePort, nodePorts: {clientPort: 31379, peerPort: ""}}""",
}
VARIANTS = {
    "defaults": "",
    "everything": EVERYTHING,
    "ephemeral": "persistence: {enabled: false}",
    "OpenShift": "{podSecurityContext: {enabled: false}, diagnosticMode: {enabled: true}}",
    "automatic TLS": "auth: {peer: &auto {secureTransport: true, useAutoTLS: true}, client: *auto}",
    "empty values": "{image: {pullSecrets: }, commonLabels: , podLabels: , resources: , extraEnvVars: }",
    **PARENTS,
}


def variables(values):
    (container,) = render(values)["StatefulSet", "app-etcd"]["spec"]["template"]["spec"]["containers"]
    found = {each["name"]: each.get("value") for each in container["env"]}
    assert len(found) == len(container["env"])
    return found


@pytest.mark.parametrize("name", VARIANTS)
def test_chart_passes_lint_and_the_schemas_of_kubernetes(name):
    helm("lint", "--strict", CHART, "--set=image.repository=quorate", values=VARIANTS[name])
    for each in render(VARIANTS[name]).values():
        if not each["apiVersion"].startswith(("cert-manager.io/", "monitoring.coreos.com/")):
            kubernetes_validate.validate(each, "1.27", strict=True)  # the oldest supported version


def test_versions_are_those_of_the_package():
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert (chart["version"], chart["appVersion"]) == (VERSION, IMAGE_TAG)


def test_messages_name_sections_that_exist():
    templates = "".join(path.read_text() for path in CHART.glob("templates/*"))
    cited = re.findall(r'\\"([^"]+)\\" in (docs/\S+\.md)', templates)
    assert cited
    assert [(heading, page) for heading, page in cited if f"# {heading}\n" not in (ROOT / page).read_text()] == []


@pytest.mark.parametrize("name", ["everything", "automatic TLS", "milvus"])
def test_every_variable_is_a_documented_setting(name):
    page = (ROOT / "docs/reference/configuration.md").read_text()
    flags = [key[5:].lower().replace("_", "-") for key in variables(VARIANTS[name]) if key.startswith("ETCD_")]
    assert [flag for flag in flags if f"`--{flag}`" not in page] == []


def test_text_and_large_numbers_arrive_unchanged_and_extra_variables_win():
    extra = "extraEnvVars: [{name: ETCD_QUOTA_BACKEND_BYTES, value: 8589934592}, {name: ETCD_AUTOPILOT, value: false}]"
    found = variables(f"{EVERYTHING}autoCompactionRetention: 1000000\n{extra}")
    assert found["ETCD_AUDIT_LOG_RULES"] == 'skip prefix="/a: #b"'
    assert found["ETCD_AUTO_COMPACTION_RETENTION"] == "1000000"
    assert found["ETCD_QUOTA_BACKEND_BYTES"] == "8589934592"
    assert found["ETCD_AUTOPILOT"] == "false"


def test_a_parent_chart_finds_the_services_and_the_password(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/etcd")
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: parent, version: 1.0.0}")
    (tmp_path / "templates").mkdir()
    (tmp_path / "templates/a.yaml").write_text(
        'kind: Parent\nmetadata:\n  name: {{ include "common.names.fullname" .Subcharts.etcd }}'
    )
    objects = render("etcd:" + PARENTS["apisix"], tmp_path)
    assert {("Parent", "app-etcd"), ("Service", "app-etcd"), ("Service", "app-etcd-headless")} < objects.keys()
    assert objects["Secret", "app-etcd"]["data"] == {"etcd-root-password": "c2VjcmV0"}


def test_a_load_balancer_keeps_its_source_ranges():
    objects = render("service: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}")
    assert objects["Service", "app-etcd"]["spec"]["loadBalancerSourceRanges"] == ["192.0.2.0/24"]


def test_only_members_may_reach_the_peer_port():
    objects = render()
    rules = objects["NetworkPolicy", "app-etcd"]["spec"]["ingress"]
    members = objects["StatefulSet", "app-etcd"]["spec"]["selector"]
    assert [rule["from"] for rule in rules if {"port": 2380} in rule["ports"]] == [[{"podSelector": members}]]


def test_alerts_select_the_job_of_the_release_and_the_dashboard_is_complete():
    objects = render(EVERYTHING)
    job = objects["ServiceMonitor", "app-etcd"]["spec"]["endpoints"][0]["relabelings"][0]["replacement"]
    for rule in objects["PrometheusRule", "app-etcd"]["spec"]["groups"][0]["rules"]:
        assert set(re.findall(r"\b(?:up\b|(?:etcd|quorate|grpc_server)_\w+)(\{[^,}]*)?", rule["expr"])) == {
            f'{{job="{job}"'
        }
    dashboard = objects["ConfigMap", "app-etcd-dashboard"]["data"]["quorate.json"]
    assert json.loads(dashboard) == json.loads((ROOT / "deploy/grafana/etcd.json").read_text())


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("image.repository=", "Set image.repository"),
        ("image.repository=bitnamilegacy/etcd", "is for Bitnami's chart"),
        ("replicaCount=0", "at least 1"),
        ("replicaCount=three", "must be a number"),
        ("fullnameOverride=my.etcd", "DNS label"),
        ("tls.existingSecret=a,tls.certManager.enabled=true", "not both"),
        ("auth.client.enableAuthentication=true", "needs TLS"),
        ("auth.peer.secureTransport=true", "needs auth.peer.existingSecret"),
        ("auth.rbac.allowNoneAuthentication=false", "Set auth.rbac.create=true"),
        ("auth.rbac.allowNoneAuthentication=false,tls.existingSecret=a", "no credentials"),
        ("auth.rbac.allowNoneAuthentication=false,auth.rbac.create=false,auth.rbac.rootPassword=a", "no credentials"),
        ("disasterRecovery.enabled=true", "set backup.url"),
        ("networkPolicy.allowExternal=no", "boolean"),
        ("auth.rbac.create=no", "boolean"),
        ("backup=null", "backup"),
        ("tls.enabled=true", "existingSecret"),
        ("existingConfigmap=a", "extraEnvVars"),
    ],
)
def test_unusable_values_are_refused(value, message):
    assert message in helm("template", CHART, f"--set=image.repository=quorate,{value}", status=1)


@pytest.mark.parametrize(
    ("value", "setting"),
    [
        ("auth.rbac.create=true", "ETCD_INITIAL_ROOT_PASSWORD_FILE"),
        ("tls.existingSecret=a,auth.client.enableAuthentication=true", "ETCD_CLIENT_CERT_AUTH"),
    ],
)
def test_anonymous_access_can_be_forbidden_with_a_password_or_with_certificates(value, setting):
    values = f"--set=image.repository=quorate,auth.rbac.allowNoneAuthentication=false,{value}"
    assert setting in helm("template", CHART, values)
