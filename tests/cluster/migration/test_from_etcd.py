"""Migrates a kubeadm cluster from etcd 3.6, and rolls it back. With upstream's image, the steps upgrade it to 3.7."""

import pytest

from tests.cluster import control_plane as plane
from tests.cluster import images
from tests.cluster.control_plane import KUBEADM, operate
from tests.cluster.nodes import MASTERS
from tests.e2e.deploy.page import commands


def turn_on_features(load):
    """Apply the shipped configuration, with backups to a shared directory."""
    for node in MASTERS:
        node.run("mkdir -p /shared/backups; mount --mkdir --bind /shared/backups /mnt/backups")
        node.run(*commands("Back up to a shared directory", KUBEADM))
    with load.measure("kubeadm: change the configuration", "quorate") as result:
        plane.configure(**plane.shipped_settings())
        for node in MASTERS:
            node.run(commands("Change the configuration", KUBEADM)[1])
    assert result.member_pause_s <= 2
    plane.remove(MASTERS[2])
    plane.join(MASTERS[2])
    plane.assert_features_are_on()
    plane.wait_for_backup(MASTERS[2])


@pytest.mark.compared
def test_migrate_and_roll_back(kind):
    first = MASTERS[0]
    plane.provision(*MASTERS)
    plane.create({"imageRepository": "localhost/upstream", "imageTag": images.OLD_ETCD_TAG})
    with plane.api_load() as load:
        with load.measure("kubeadm: migrate from etcd 3.6", kind):
            doctor, save = commands("Migrate from etcd", KUBEADM)
            checked = first.run(f"{doctor.rstrip()} || [ $? = 1 ]\n{save}")  # a busy host can cause warnings
            assert "versions: etcd 3.6.17" in checked
            old_image = checked.split()[-1]
            plane.change_image(f"localhost/{kind}/etcd:{images.TAG}")
        assert load.missing() == set()
        if kind == "quorate":
            turn_on_features(load)
        with load.measure("kubeadm: roll back to etcd 3.6", kind):
            defragment, _ = commands("Data from Quorate 0.2.0 or earlier", "deploy/rollback.md")
            for node in MASTERS:
                operate(node, defragment)
            operate(first, "".join(commands("Roll back to 3.6", "deploy/rollback.md")))
            plane.change_image(old_image)
            plane.configure(imageRepository=None, imageTag=None, extraEnvs=None)
        assert old_image.endswith(images.OLD_ETCD_TAG)
        assert load.missing() == set()
