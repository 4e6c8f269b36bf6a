"""The tests share one cluster. It is created as the manual says, with encrypted backups to a bucket."""

import pytest
import yaml

from tests.cluster import control_plane, images
from tests.cluster.kubeadm.backups import IDENTITY, install_credentials
from tests.cluster.nodes import MASTERS, WORKSTATION
from tests.cluster.shell import sh
from tests.e2e.backup import s3
from tests.e2e.deploy.page import commands


@pytest.fixture(scope="session", autouse=True)
def cluster(kind, tmp_path_factory):
    with s3.running_minio(tmp_path_factory.mktemp("minio"), WORKSTATION) as store:
        control_plane.provision(*MASTERS)
        for node in MASTERS:
            install_credentials(node)
        recipient = sh(f"rm -f {IDENTITY}; quorate backup keygen {IDENTITY}").strip()
        (variables,) = commands("Back up to a bucket", control_plane.KUBEADM, "yaml")
        variables = variables.replace("s3://BUCKET/etcd?", f"{store.url(store.new_bucket())}&")
        settings = control_plane.shipped_settings(kind)
        settings["extraEnvs"] += yaml.safe_load(variables.replace("age1...", recipient))
        control_plane.create(settings, images.OLD_KUBERNETES)
        yield


@pytest.fixture
def load(kind):
    """Write during a test. Afterward, no acknowledged write may be missing, and the backups must have gone on."""
    with control_plane.api_load() as running:
        running.wait()
        yield running
        running.wait()
        assert running.missing() == set()
        if kind == "quorate":
            control_plane.wait_for_backup(MASTERS[0])
