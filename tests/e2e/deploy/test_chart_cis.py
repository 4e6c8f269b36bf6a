"""values-cis.yaml meets rules 2.1 to 2.7 of the CIS Kubernetes Benchmark.

The conditions are those of kube-bench's cfg/cis-1.10/etcd.yaml, which accepts a variable in place of each flag.
kube-bench leaves it to an auditor to check that the CA of rule 2.7 is etcd's own.
"""

import http.client
import json
import ssl
from contextlib import ExitStack, closing

import pytest

from tests.e2e.crash.chart.pod import Certificates, Pod
from tests.e2e.deploy.helm import CHART, pod, render
from tests.support.certificates import Authority

CIS = (CHART / "values-cis.yaml").read_text()


def has_own_ca(objects, ca_file):
    """Return whether the file is from a Secret whose issuer is a self-signed CA of the release."""
    member = pod(objects)
    mounts = {each["mountPath"]: each["name"] for each in member["containers"][0]["volumeMounts"]}
    (volume,) = [each for each in member["volumes"] if each["name"] == mounts[ca_file.removesuffix("/ca.crt")]]
    issuers = {name: each["spec"] for (kind, name), each in objects.items() if kind == "Issuer"}
    certificates = [each["spec"] for (kind, _), each in objects.items() if kind == "Certificate"]
    issuer_of = {each["secretName"]: issuers.get(each["issuerRef"]["name"], {}) for each in certificates}
    issuer = issuer_of[volume["secret"]["secretName"]]
    return "ca" in issuer and "selfSigned" in issuer_of[issuer["ca"]["secretName"]]


def failed_rules(objects):
    (container,) = pod(objects)["containers"]
    assert not container.keys() & {"command", "args", "envFrom"}, "only `env` is checked"
    env = {each["name"].removeprefix("ETCD_"): each.get("value") for each in container["env"]}
    rules = {
        "2.1": env.get("CERT_FILE") and env.get("KEY_FILE"),
        "2.2": env.get("CLIENT_CERT_AUTH") == "true",
        "2.3": env.get("AUTO_TLS", "false") == "false",
        "2.4": env.get("PEER_CERT_FILE") and env.get("PEER_KEY_FILE"),
        "2.5": env.get("PEER_CLIENT_CERT_AUTH") == "true",
        "2.6": env.get("PEER_AUTO_TLS", "false") == "false",
        "2.7": env.get("TRUSTED_CA_FILE") and has_own_ca(objects, env["TRUSTED_CA_FILE"]),
    }
    return " ".join(rule for rule, holds in rules.items() if not holds)


@pytest.mark.tier("ci")
def test_the_values_meet_all_rules():
    assert failed_rules(render(CIS)) == ""


@pytest.mark.tier("ci")
def test_other_values_fail_the_rules():
    automatic = "auth: {peer: &auto {secureTransport: true, useAutoTLS: true}, client: *auto}"
    assert failed_rules(render()) == "2.1 2.2 2.4 2.5 2.7"
    assert failed_rules(render(automatic)) == "2.1 2.2 2.3 2.4 2.5 2.6 2.7"
    assert failed_rules(render(CIS, flags=["--set=tls.certManager.issuerRef.name=kubernetes"])) == "2.7"


def is_served(port, ca, pair):
    context = ssl.create_default_context(cafile=ca.cert)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the test certificates have no key identifiers
    if pair:
        context.load_cert_chain(pair.cert, pair.key)
    with closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=30, context=context)) as connection:
        try:
            connection.request("GET", "/version")
            return "etcdserver" in json.load(connection.getresponse())
        except ssl.SSLError, ConnectionError:
            return False


@pytest.mark.tier("release")
@pytest.mark.process
def test_members_form_a_cluster_and_admit_only_certificates_from_their_ca(tmp_path):
    secret = Certificates(tmp_path, CIS)
    names = render(CIS)["Certificate", "app-etcd-tls"]["spec"]["dnsNames"]
    callers = {
        "member": secret.ca.issue("another-member", hosts=names),
        "client": secret.ca.issue("client", "app", hosts=[], uses=("client",)),
        "other CA": Authority(tmp_path / "kubernetes").issue("member", hosts=names),
        "no certificate": None,
    }
    with ExitStack() as stack:
        members = [stack.enter_context(closing(Pod(f"m{number}", secret))) for number in range(3)]
        for member in members:
            member.peer_listen_port = member.peer_port
            member.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in members)
            member.start(wait=False)
        for member in members:
            member.wait_healthy(120)
            for port, admitted in ((member.client_port, ["member", "client"]), (member.peer_port, ["member"])):
                assert [name for name, pair in callers.items() if is_served(port, secret.ca, pair)] == admitted
