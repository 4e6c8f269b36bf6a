"""The secrets of the cluster's backups."""

from tests.cluster.control_plane import KUBEADM
from tests.cluster.nodes import STATE
from tests.e2e.backup import s3
from tests.e2e.deploy.page import commands

IDENTITY = STATE / "shared/backup.key"


def install_credentials(node):
    node.path("/root/backup.env").write_text(f"AWS_ACCESS_KEY_ID={s3.KEY_ID}\nAWS_SECRET_ACCESS_KEY={s3.SECRET}\n")
    node.run(commands("Back up to a bucket", KUBEADM)[0])
