"""Runs what operators' guides for etcd under kubeadm say, without Quorate's own commands."""

import json
import re
from shlex import quote

import pytest
import yaml

from tests.cluster import control_plane as plane
from tests.cluster.control_plane import PKI, operate
from tests.cluster.nodes import MASTERS
from tests.cluster.shell import sh
from tests.support.waiting import until

pytestmark = pytest.mark.compared


def etcdctl(args, certificate="peer"):
    script = f"cd {PKI}; ETCDCTL_API=3 etcdctl --cacert ca.crt --cert {certificate}.crt --key {certificate}.key {args}"
    return sh(f"kubectl -n kube-system exec etcd-master1 -- sh -c {quote(script)}")


def test_read_delete_and_save_in_the_pod():
    assert len(sh("kubectl -n kube-system get pods -l component=etcd -o name").split()) == 3
    sh("kubectl create namespace monitoring")
    assert "/registry/namespaces/monitoring" in etcdctl("get / --prefix --keys-only", "healthcheck-client").split()
    assert "ClusterIP" in etcdctl("get /registry/services/specs/default/kubernetes")
    assert json.loads(etcdctl("--write-out=json get /registry/namespaces/kube-system"))["count"] == 1
    assert etcdctl("del /registry/namespaces/monitoring") == "1\n"
    assert "NotFound" in sh("kubectl get namespace monitoring", fails=True)
    etcdctl("snapshot save /var/lib/etcd/saved.db")
    operate(MASTERS[0], "etcdutl verify /var/lib/etcd/saved.db; rm /var/lib/etcd/saved.db")


def test_replace_a_member_by_hand_with_an_exec_probe(load):
    node, old_id = MASTERS[1], plane.members()["master2"]
    operate(node, "stop_member; mv /var/lib/etcd/member /var/lib/etcd/member.backup")
    etcdctl(f"member remove {old_id:x}")
    added = etcdctl(f"member add master2 --peer-urls=https://{node.address}:2380")
    file = node.path("/etc/kubernetes/stopped/etcd.yaml")
    manifest = yaml.safe_load(file.read_text())
    (container,) = manifest["spec"]["containers"]
    container["command"] = [word for word in container["command"] if not word.startswith("--initial-cluster")]
    members = re.findall('ETCD_INITIAL_CLUSTER="(.*)"', added)[0]
    container["command"] += [f"--initial-cluster={members}", "--initial-cluster-state=existing"]
    tls = f"--cacert={PKI}/ca.crt --cert={PKI}/healthcheck-client.crt --key={PKI}/healthcheck-client.key"
    probe = f"ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.1:2379 {tls} get foo; touch /var/lib/etcd/probed"
    container["livenessProbe"] = {"exec": {"command": ["/bin/sh", "-ec", probe]}, "timeoutSeconds": 15}
    file.write_text(yaml.safe_dump(manifest))
    operate(node, "start_member; wait_member")
    until(node.path("/var/lib/etcd/probed").exists, 120)
    assert plane.members()["master2"] != old_id
