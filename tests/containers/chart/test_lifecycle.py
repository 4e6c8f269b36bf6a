"""Install, upgrade, scale and migrate a release with the commands of the manual."""

import re
import ssl
import urllib.request
from pathlib import Path

import pytest

from tests.containers.chart.release import SECURE, UPGRADE, Writer, manual


def printed_commands(refusal):
    return re.findall(r"(?:^  kubectl.*\n)+", refusal, re.MULTILINE)


def test_the_image_alone_gives_three_members_and_authentication_can_follow(release):
    release.install()
    members = release.wait(3)
    release.run(*manual("Connect"))
    assert "peer URLs would change" in release.run(f"{UPGRADE} --set tls.existingSecret=etcd-tls", fails=True)

    release.run(f"{UPGRADE} --set auth.rbac.create=true; kubectl rollout status statefulset etcd")
    password = release.secret("etcd", "etcd-root-password")
    anonymous = "kubectl exec etcd-0 -- env -u ETCDCTL_USER -u ETCDCTL_PASSWORD etcdctl put a b"
    assert "user name is empty" in release.run(anonymous, fails=True)
    assert "differs from the password" in release.run(f"{UPGRADE} --set auth.rbac.rootPassword=other", fails=True)
    release.run("echo typed | kubectl create secret generic typed --from-file=etcd-root-password=/dev/stdin")
    assert "ends with a newline" in release.run(f"{UPGRADE} --set auth.rbac.existingSecret=typed", fails=True)

    release.run("helm uninstall etcd --cascade=foreground --wait")
    release.install()
    assert release.wait(3) == members
    assert release.secret("etcd", "etcd-root-password") == password
    assert release.run("kubectl exec etcd-1 -- etcdctl get greeting --print-value-only") == "hello\n"


def test_no_write_is_lost_through_install_upgrade_and_the_loss_of_a_pod_and_a_volume(release):
    with Writer(release).running() as writer, Writer(release, user="", password="").running() as anonymous:
        release.install(SECURE, "audit.enabled=true", "resources.limits.memory=256Mi")
        members = writer.check(3)

        release.run("TAG=next\n" + manual("Upgrade", "deploy/helm-upgrade.md")[0])
        assert [pod.container["image"] for pod in release.pods()[3:]] == ["localhost/quorate:next"] * 3
        assert writer.check(3) == members

        release.run("kubectl delete pod etcd-0")
        assert writer.check(3) == members

        release.run(*manual("A lost volume", "recover/helm-recovery.md"))
        assert [name for name, number in writer.check(3).items() if number != members[name]] == ["etcd-1"]
    assert anonymous.acknowledged == {}
    assert "load/" in release.run("kubectl exec etcd-0 -- cat audit.log")


def test_no_write_is_lost_through_scaling(release):
    def scale(count):
        return manual("Scale", "deploy/helm-upgrade.md")[0].replace("=5", f"={count}")

    with Writer(release).running() as writer:
        release.install(SECURE, "replicaCount=1")
        writer.check(1)
        for count in (3, 5):
            release.run(scale(count))
            writer.check(count)
        for before, count in ((5, 3), (3, 1)):
            remove, delete_volumes = printed_commands(release.run(scale(count), fails=True))
            writer.check(before)
            release.run(remove + scale(count))
            writer.check(count)
            assert "includes removed members" in release.run(scale(before), fails=True)
            release.run(delete_volumes)
        assert len(release.pods()) == 5  # none was replaced
        release.run(scale(3))
        writer.check(3)


def test_the_peer_port_refuses_the_certificate_of_a_client(release):
    release.install(SECURE, "replicaCount=1", "auth.client.enableAuthentication=true")
    release.wait(1)

    def version(port, certificate):
        pki = release.folder / "pki/etcd"
        context = ssl.create_default_context(cafile=pki / "ca.pem")
        if certificate:
            context.load_cert_chain(pki / f"{certificate}.pem", pki / f"{certificate}-key.pem")
        with urllib.request.urlopen(
            f"https://{release.host(0)}:{port}/version", context=context, timeout=10
        ) as response:
            return response.read()

    assert b"etcdserver" in version(2379, "client")
    assert b"etcdserver" in version(2380, "server")
    for port, certificate in ((2380, "client"), (2380, None), (2379, None)):
        with pytest.raises(OSError, match=r"(?i)alert|closed|reset|EOF"):
            version(port, certificate)


@pytest.mark.parametrize("count", [3, 1])
def test_no_write_is_lost_through_a_takeover_of_bitnami_volumes(release, count):
    chart = Path(__file__).with_name("bitnami_layout")
    release.run(f"helm install etcd {chart} -f {chart}/values.yaml {'--set replicaCount=3' * (count == 3)}")
    members = release.wait(count)
    password = release.secret("etcd", "etcd-root-password")
    token_key = release.secret("etcd-jwt-token", "jwt-token.pem")
    for step in (f"user add root:{password}", "auth enable"):
        release.run(f"kubectl exec etcd-0 -- etcdctl {step}")

    migrate, orphan = manual("Migrate from Bitnami's chart", "deploy/helm-upgrade.md")
    if count == 1:
        assert "replicaCount=1" in release.run(migrate, fails=True)
        migrate = migrate.replace("--set ", "--set replicaCount=1,")
    with Writer(release, password=password).running() as writer:
        refusal = release.run(migrate, fails=True)
        assert "--cascade=orphan" in printed_commands(refusal)[0]
        release.run(orphan + migrate)
        assert writer.check(count) == members
        release.run(f"{UPGRADE} --set replicaCount=3")
        assert writer.check(3).items() >= members.items()
    assert "Quorate" in release.run("kubectl exec etcd-0 -- etcd --version")
    assert release.secret("etcd-jwt-token", "jwt-token.pem") == token_key
