"""Install, secure and scale a release, and replace single pods, with the commands of the manual."""

import json
import ssl
import urllib.request

import pytest

from tests.cluster.bootstrap import create
from tests.cluster.helm.clients import Clients, PodWriter, tls
from tests.cluster.helm.release import FAST, PASSWORD, SECURE, UPGRADE, manual, printed_commands
from tests.cluster.images import NEXT_TAG
from tests.e2e.docs.samples import assert_sample
from tests.support.waiting import until

ANONYMOUS_PUT = "kubectl exec etcd-0 -- env -u ETCDCTL_USER -u ETCDCTL_PASSWORD etcdctl put a b"


def test_the_first_install_of_the_manual_requires_a_password(release):
    image_alone = "helm install etcd deploy/helm/etcd --set image.repository=$REPOSITORY"
    assert "need no credentials" in release.run(image_alone, fails=True)
    for heading in ("Install", "Connect"):
        output = release.run("exec 2>&1\n" + manual(heading)[0])
        assert_sample(output.replace(release.namespace, "default"), heading, "deploy/helm.md")
        release.wait(3)
        release.wait_for_dns()
    assert "user name is empty" in release.run(ANONYMOUS_PUT, fails=True)


def test_an_open_release_has_three_members_and_authentication_can_follow(release):
    notes = release.install(wait=False)
    (check,) = printed_commands(notes)
    report = release.run(f"exec >&2\n{check}", fails=True)
    for text in (notes, report):
        assert "open-to-all" in text
        assert "code 1" in text
    members = release.wait(3)
    release.run(*manual("Connect"))
    assert "peer URLs would change" in release.run(f"{UPGRADE} --set tls.existingSecret=etcd-tls", fails=True)
    for value in ("nameOverride", "fullnameOverride"):
        assert "The name would change from etcd" in release.run(f"{UPGRADE} --set {value}=kv", fails=True)

    release.run(f"{UPGRADE} --set auth.rbac.create=true; kubectl rollout status statefulset etcd")
    password = release.secret("etcd", "etcd-root-password")
    assert "user name is empty" in release.run(ANONYMOUS_PUT, fails=True)
    assert "differs from the password" in release.run(f"{UPGRADE} --set auth.rbac.rootPassword=other", fails=True)
    release.run("echo typed | kubectl create secret generic typed --from-file=etcd-root-password=/dev/stdin")
    assert "ends with a newline" in release.run(f"{UPGRADE} --set auth.rbac.existingSecret=typed", fails=True)

    release.run("helm uninstall etcd")
    until(lambda: not release.pods.current, 120, "The pods do not stop.")
    smaller = "helm install etcd deploy/helm/etcd --set image.repository=$REPOSITORY,replicaCount=1"
    assert "Install with replicaCount=3" in release.run(smaller, fails=True)
    release.install()
    assert release.wait(3) == members
    assert release.secret("etcd", "etcd-root-password") == password
    assert release.etcdctl("get greeting --print-value-only", "etcd-1") == "hello\n"
    assert "unprivileged access" not in release.run("kubectl logs etcd-0")


def test_a_first_install_on_unwritable_volumes_can_be_repaired(release):
    release.enforce("baseline")
    for number in range(3):
        name = f"{release.namespace}-{number}"
        spec = {
            "storageClassName": release.namespace,
            "capacity": {"storage": "8Gi"},
            "accessModes": ["ReadWriteOnce"],
            "hostPath": {"path": f"/shared/{name}", "type": "DirectoryOrCreate"},
        }
        create({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    release.install("persistence.storageClass=$NAMESPACE", wait=False)
    until(lambda: len(release.pods.restarted()) == 3, 180, "The members do not crash.")
    assert "permission denied" in json.dumps(release.get("pods/etcd-0")["status"]).lower()

    release.run(*manual("Repair a failed install"))
    release.pods.forget_deleted()
    with Clients(release) as clients:
        clients.check()


def test_no_write_is_lost_through_install_upgrade_and_the_loss_of_a_pod_and_a_volume(release):
    release.install(SECURE, "audit.enabled=true", "resources.limits.memory=256Mi", wait=False)
    with PodWriter(release, 0, 1, 2, tls=tls(release)) as anonymous, Clients(release, PASSWORD) as clients:
        members = clients.check()

        with clients.procedure("upgrade with TLS and authentication"):
            assert_sample(release.run(*manual("Upgrade"), TAG=NEXT_TAG), "Upgrade", "deploy/helm-upgrade.md")
        assert clients.check() == members
        assert [pod.image for pod in release.pods.history.values()][3:] == [f"localhost/quorate:{NEXT_TAG}"] * 3

        release.delete("pod etcd-0")
        assert clients.check() == members

        with clients.procedure("delete a pod and its claim"):
            release.run(*manual("A lost volume"))
        assert [name for name, number in clients.check().items() if number != members[name]] == ["etcd-1"]
    assert anonymous.acknowledged == {}
    assert "etcdserver: user name is empty" in {attempt.error for attempt in anonymous.attempts}
    assert "load/" in release.run("kubectl exec etcd-0 -- cat audit.log")


@pytest.mark.compared
def test_the_leader_returns_after_its_pod_is_deleted(release):
    release.install(FAST)
    with Clients(release) as clients:
        members = clients.check()
        release.wait_for_dns()
        release.move_leader("etcd-0")
        with clients.procedure("delete the leader's pod"):
            release.delete("pod etcd-0")
        assert clients.check() == members


def test_no_write_is_lost_through_scaling(release):
    def scale(count):
        return manual("Scale")[0].replace("=5", f"={count}")

    release.install(SECURE, FAST, "replicaCount=1", wait=False)
    with Clients(release, PASSWORD, count=1) as clients:
        clients.check(1)
        with clients.procedure("scale from 1 to 3 to 5 members"):
            for count in (3, 5):
                release.run(scale(count))
                clients.check(count)
        with clients.procedure("scale from 5 to 3 to 1 member"):
            for before, count in ((5, 3), (3, 1)):
                remove, delete_volumes = printed_commands(release.run(scale(count), fails=True))
                clients.check(before)
                release.run(remove + scale(count))
                clients.check(count)
                assert "includes removed members" in release.run(scale(before), fails=True)
                release.run(delete_volumes)
        assert len(release.pods.history) == 5  # none was replaced
        release.run(scale(3))
        clients.check(3)


def test_the_peer_port_refuses_the_certificate_of_a_client(release):
    release.install(SECURE, FAST, "replicaCount=1", "auth.client.enableAuthentication=true")
    release.wait(1)
    release.wait_for_dns()

    def version(port, certificate):
        pki = release.folder / "pki/etcd"
        context = ssl.create_default_context(cafile=pki / "ca.pem")
        if certificate:
            context.load_cert_chain(pki / f"{certificate}.pem", pki / f"{certificate}-key.pem")
        with urllib.request.urlopen(
            f"https://{release.host('etcd-0')}:{port}/version", context=context, timeout=10
        ) as response:
            return response.read()

    assert b"etcdserver" in version(2379, "client")
    assert b"etcdserver" in version(2380, "server")
    for port, certificate in ((2380, "client"), (2380, None), (2379, None)):
        with pytest.raises(OSError, match=r"(?i)alert|closed|reset|EOF"):
            version(port, certificate)
